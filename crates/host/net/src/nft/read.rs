//! Reads the kernel's current nftables chains, rules and sets into Rust values, including those of other programs.
//!
//! An expression is decoded only if [`Expr`] or [`Condition`] can represent it. For any other expression, only its name
//! is kept.

use super::condition::Condition;
use super::encode::message;
use super::expr::{Compare, CtKey, Expr, MetaKey, PayloadBase, RejectWith, SetRef, Verdict};
use super::socket::{NftError, NftSocket, inside};
use super::wire::{self, u32_at};
use super::{Family, HookPoint, Reg};

/// A chain of any table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChainInfo {
    pub table: String,
    pub name: String,
    /// Hook, priority and type of a base chain.
    pub hook: Option<(HookPoint, i32, String)>,
    /// The policy drops packets that no rule decides on.
    pub drops: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleInfo {
    pub chain: String,
    /// Number that identifies the rule in `nft -a` and in deletions.
    pub handle: u64,
    pub expressions: Vec<ExprInfo>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExprInfo {
    Known(Expr),
    /// An inverted `lookup`.
    NotIn(Expr),
    Condition(Condition),
    /// The kernel's name of the expression. For an extension of iptables, the extension's name (`match limit`,
    /// `target REJECT`).
    Other(String),
}

/// An element of a set, or of a map with its value or verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElementInfo {
    pub key: Vec<u8>,
    /// In a set of intervals: this is the first key after an interval.
    pub ends: bool,
    /// Last key of an interval over several fields.
    pub last: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub verdict: Option<Verdict>,
}

impl NftSocket {
    /// Chains of all tables of a family.
    pub fn chains(&mut self, family: Family) -> Result<Vec<ChainInfo>, NftError> {
        let mut chains = Vec::new();
        self.dump(message::GET_CHAIN, family, &[], |body| chains.push(chain(body)))?;
        Ok(chains)
    }

    /// Rules of a table, or of one of its chains, in their order.
    pub fn rules(&mut self, family: Family, table: &str, chain: Option<&str>) -> Result<Vec<RuleInfo>, NftError> {
        let mut rules = Vec::new();
        let names: Vec<&str> = [table].into_iter().chain(chain).collect();
        self.dump(message::GET_RULE, family, &names, |body| {
            // Old kernels return more than was asked for.
            if text_of(body, 1) == table && chain.is_none_or(|chain| text_of(body, 2) == chain) {
                rules.push(rule(body));
            }
        })?;
        Ok(rules)
    }

    /// Elements of a set; those of a set of intervals are sorted by key.
    pub fn set_elements(&mut self, family: Family, table: &str, set: &str) -> Result<Vec<ElementInfo>, NftError> {
        let mut elements = Vec::new();
        self.dump(message::GET_ELEMENT, family, &[table, set], |body| {
            let list = inside(body, 3).flat_map(|(_, list)| wire::attributes(list));
            elements.extend(list.map(|(_, element)| self::element(element)));
        })?;
        elements.sort_by(|a, b| (&a.key, !a.ends).cmp(&(&b.key, !b.ends)));
        Ok(elements)
    }
}

fn first(body: &[u8], wanted: u16) -> Option<&[u8]> {
    inside(body, wanted).map(|(_, value)| value).next()
}

fn text_of(body: &[u8], wanted: u16) -> String {
    first(body, wanted).map(wire::text).unwrap_or_default()
}

/// A number in an attribute, which is big-endian.
fn number(body: &[u8], wanted: u16) -> Option<u32> {
    first(body, wanted).filter(|value| value.len() == 4).map(|value| u32::from_be(u32_at(value, 0)))
}

fn chain(body: &[u8]) -> ChainInfo {
    let hook = first(body, 4).and_then(|hook| {
        let point = match number(hook, 1)? {
            0 => HookPoint::Prerouting,
            1 => HookPoint::Input,
            2 => HookPoint::Forward,
            3 => HookPoint::Output,
            _ => HookPoint::Postrouting,
        };
        Some((point, number(hook, 2)?.cast_signed(), text_of(body, 7)))
    });
    ChainInfo { table: text_of(body, 1), name: text_of(body, 3), hook, drops: number(body, 5) == Some(0) }
}

fn rule(body: &[u8]) -> RuleInfo {
    let handle = first(body, 3).and_then(|value| value.try_into().ok()).map(u64::from_be_bytes);
    let expressions = inside(body, 4).flat_map(|(_, list)| wire::attributes(list));
    let expressions = expressions.flat_map(|(_, one)| expression(&text_of(one, 1), first(one, 2).unwrap_or_default()));
    RuleInfo { chain: text_of(body, 2), handle: handle.unwrap_or_default(), expressions: expressions.collect() }
}

fn element(body: &[u8]) -> ElementInfo {
    let data = |kind| first(body, kind).and_then(|data| first(data, 1)).map(<[u8]>::to_vec);
    ElementInfo {
        key: data(1).unwrap_or_default(),
        ends: number(body, 3).is_some_and(|flags| flags & 1 != 0),
        last: data(10),
        value: data(2),
        verdict: first(body, 2).and_then(|data| first(data, 2)).and_then(verdict),
    }
}

fn verdict(body: &[u8]) -> Option<Verdict> {
    let chain = || text_of(body, 2);
    Some(match number(body, 1)?.cast_signed() {
        0 => Verdict::Drop,
        1 => Verdict::Accept,
        -3 => Verdict::Jump(chain()),
        -4 => Verdict::Goto(chain()),
        -5 => Verdict::Return,
        _ => return None,
    })
}

/// The kernel gives registers at a multiple of sixteen bytes their old numbers.
fn register(data: &[u8], kind: u16) -> Option<Reg> {
    let there = u8::try_from(number(data, kind)?).ok()?;
    match there {
        1..=4 => Some(Reg((there - 1) * 4)),
        8..=23 => Some(Reg(there - 8)),
        _ => None,
    }
}

/// One of iptables' matches can have several conditions.
fn expression(name: &str, data: &[u8]) -> Vec<ExprInfo> {
    if let Some(conditions) = conditions(name, data) {
        return conditions.into_iter().map(ExprInfo::Condition).collect();
    }
    let extension = || match name {
        "match" | "target" => format!("{name} {}", text_of(data, 1)),
        _ => name.to_owned(),
    };
    vec![match known(name, data) {
        Some(expression) if name == "lookup" && number(data, 5) == Some(1) => ExprInfo::NotIn(expression),
        Some(expression) => ExprInfo::Known(expression),
        None => ExprInfo::Other(extension()),
    }]
}

fn conditions(name: &str, data: &[u8]) -> Option<Vec<Condition>> {
    let value = |kind: u16| Some(first(first(data, kind)?, 1)?.to_vec());
    match name {
        "match" => Condition::of_match(&text_of(data, 1), number(data, 2)?, first(data, 3)?),
        "range" => {
            let range = Condition::Range { from: register(data, 1)?, range: value(3)?..=value(4)? };
            Some(vec![range.inverted_if(number(data, 2)? != 0)])
        }
        _ => None,
    }
}

fn known(name: &str, data: &[u8]) -> Option<Expr> {
    let value = |kind: u16| first(data, kind).and_then(|value| first(value, 1)).map(<[u8]>::to_vec);
    Some(match name {
        "counter" => Expr::Counter,
        "meta" => Expr::Meta { key: MetaKey::from_number(number(data, 2)?)?, to: register(data, 1)? },
        "ct" => {
            // Direction 1 reads the reply's tuple, for which `Expr` has no form.
            let original = first(data, 3).map(|direction| direction == [0]);
            if original == Some(false) {
                return None;
            }
            Expr::Ct {
                key: CtKey::from_number(number(data, 2)?)?,
                original: original.is_some(),
                to: register(data, 1)?,
            }
        }
        "payload" => Expr::Payload {
            base: match number(data, 2)? {
                0 => PayloadBase::Link,
                1 => PayloadBase::Network,
                2 => PayloadBase::Transport,
                _ => return None,
            },
            offset: number(data, 3)?,
            length: number(data, 4)?,
            to: register(data, 1)?,
        },
        // Any other operation (`NFTA_BITWISE_OP`) is a shift.
        "bitwise" if number(data, 6).unwrap_or_default() == 0 => {
            Expr::Bitwise { from: register(data, 1)?, to: register(data, 2)?, mask: value(4)?, xor: value(5)? }
        }
        "cmp" => {
            Expr::Cmp { from: register(data, 1)?, compare: Compare::from_number(number(data, 2)?)?, value: value(3)? }
        }
        "immediate" if number(data, 1)? == 0 => Expr::Verdict(verdict(first(first(data, 2)?, 2)?)?),
        "immediate" => Expr::Immediate { to: register(data, 1)?, value: value(2)? },
        "lookup" => {
            // In a map of verdicts, the destination register is the verdict.
            let vmap = number(data, 3) == Some(0);
            let to = if vmap { None } else { register(data, 3) };
            Expr::Lookup { set: SetRef::Named(text_of(data, 1)), from: register(data, 2)?, to, vmap }
        }
        "reject" if number(data, 1)? == 1 => Expr::Reject(RejectWith::TcpReset),
        "reject" => Expr::Reject(RejectWith::IcmpPortUnreachable),
        _ => return None,
    })
}
