//! Rules in iptables' chain FORWARD that accept the packets of containers.
//!
//! ```text
//! -A FORWARD -j DOCKER-USER          the user's own rules; created if missing, never emptied
//! -A FORWARD -j SKEP-ab12
//! -A SKEP-ab12 -i docker0 -j ACCEPT  and the same for each of our interfaces, in both directions
//! -A SKEP-ab12 -o docker0 -j ACCEPT
//! ```
//!
//! `SKEP-ab12` is skep's own chain. Its four hex digits identify the daemon.
//!
//! If any nftables table drops a packet, no other table can save the packet. The policy of FORWARD is often set to
//! drop, by ufw, by an administrator, or by a dockerd that ran on the host earlier. So FORWARD itself must accept the
//! containers' packets. This does not expose the containers, because skep's own table ([`crate::bridge::rules`]) still
//! drops the packets that must not reach them.
//!
//! The rules use only expressions that iptables itself writes, because iptables refuses to list a table that contains
//! other expressions.

use crate::nft::Place;
use crate::nft::edit::{Edit, batch};
use crate::nft::expr::{Compare, Expr, MetaKey};
use crate::nft::read::{ChainInfo, ExprInfo, RuleInfo};
use crate::nft::{Chain, ChainType, Family, Hook, HookPoint, NftError, NftSocket, Reg, Rule, Verdict};

const TABLE: &str = "filter";
const FORWARD: &str = "FORWARD";
const USER: &str = "DOCKER-USER";
/// Chains of iptables' table that the kernel calls.
const BUILT_IN: [&str; 3] = ["INPUT", FORWARD, "OUTPUT"];
/// Another program may change the table between our reading and our writing.
const TRIES: usize = 3;

/// Our rules in table `filter`, for one IP version.
pub(crate) struct ForwardChain {
    socket: NftSocket,
    family: Family,
    own: String,
}

/// Present contents of the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Filter {
    chains: Vec<ChainInfo>,
    forward: Vec<RuleInfo>,
    own: Vec<RuleInfo>,
}

impl ForwardChain {
    pub(crate) fn new(socket: NftSocket, family: Family, tag: &str) -> Self {
        Self { socket, family, own: format!("SKEP-{tag}") }
    }

    /// Accepts packets from and to these interfaces, and no others. Returns the number of changes.
    pub(crate) fn ensure(&mut self, links: &[String]) -> Result<usize, NftError> {
        let mut tries = 1;
        loop {
            let edits = missing_edits(&self.read()?, &self.own, links);
            match self.socket.send(&batch(self.family, TABLE, &edits)) {
                Err(_) if tries < TRIES => tries += 1,
                result => return result.map(|()| edits.len()),
            }
        }
    }

    /// Removes our rules, and the whole table if nothing else is in it.
    pub(crate) fn remove(&mut self) -> Result<(), NftError> {
        let there = self.read()?;
        let user = self.socket.rules(self.family, TABLE, Some(USER))?;
        self.socket.send(&batch(self.family, TABLE, &uninstall_edits(&there, &user, &self.own)))
    }

    fn read(&mut self) -> Result<Filter, NftError> {
        let mut chains = self.socket.chains(self.family)?;
        chains.retain(|chain| chain.table == TABLE);
        if chains.is_empty() {
            return Ok(Filter::default());
        }
        let forward = self.socket.rules(self.family, TABLE, Some(FORWARD))?;
        let own = self.socket.rules(self.family, TABLE, Some(&self.own))?;
        Ok(Filter { chains, forward, own })
    }
}

/// Returns the changes that let packets of `links` pass.
fn missing_edits(there: &Filter, own: &str, links: &[String]) -> Vec<Edit> {
    let is_built_in = |chain: &ChainInfo| chain.hook.is_none() || BUILT_IN.contains(&chain.name.as_str());
    if !there.chains.iter().all(is_built_in) {
        // This is another program's ruleset that happens to have the name. iptables does not touch it either.
        return Vec::new();
    }
    let has = |name: &str| there.chains.iter().any(|chain| chain.name == name);
    let mut edits = Vec::new();
    if !has(FORWARD) {
        let hook = Hook::new(ChainType::Filter, HookPoint::Forward, 0);
        edits.extend([Edit::Table, Edit::Chain(FORWARD.to_owned(), Chain::base(hook, Vec::new()))]);
    }
    if !has(USER) {
        edits.push(Edit::Chain(USER.to_owned(), Chain::default()));
    }
    let accepted: Vec<Rule> = links.iter().flat_map(|link| accepting(link)).collect();
    if !has(own) {
        edits.push(Edit::Chain(own.to_owned(), Chain::regular(accepted)));
    } else if !same(&there.own, &accepted) {
        edits.push(Edit::Flush(own.to_owned()));
        let rule = |rule| Edit::Rule { chain: own.to_owned(), rule, place: Place::Last };
        edits.extend(accepted.into_iter().map(rule));
    }
    edits.extend(jumps(&there.forward, own));
    edits
}

/// Returns the changes that remove skep from the table; `user` has the rules in DOCKER-USER.
fn uninstall_edits(there: &Filter, user: &[RuleInfo], own: &str) -> Vec<Edit> {
    if !there.chains.iter().any(|chain| chain.name == own) {
        return Vec::new();
    }
    let is_made_here = |chain: &ChainInfo| [FORWARD, USER, own].contains(&chain.name.as_str()) && !chain.drops;
    let leads_nowhere = |rule: &RuleInfo| jumps_to(rule, USER) || jumps_to(rule, own);
    if user.is_empty() && there.chains.iter().all(is_made_here) && there.forward.iter().all(leads_nowhere) {
        return vec![Edit::RemoveTable];
    }
    let jumps = there.forward.iter().filter(|rule| jumps_to(rule, own));
    let jumps = jumps.map(|rule| Edit::RemoveRule { chain: FORWARD.to_owned(), handle: rule.handle });
    jumps.chain([Edit::Flush(own.to_owned()), Edit::RemoveChain(own.to_owned())]).collect()
}

/// Puts the user's chain before ours. If another program later adds rules before both, they stay there: two programs
/// that both insist on the first place would never stop.
fn jumps(forward: &[RuleInfo], own: &str) -> Vec<Edit> {
    let jump = |to: &str, place| {
        let rule = Rule::new().with([Expr::Counter]).verdict(Verdict::Jump(to.to_owned()));
        Edit::Rule { chain: FORWARD.to_owned(), rule, place }
    };
    let place_of = |chain: &str| forward.iter().position(|rule| jumps_to(rule, chain));
    match (place_of(USER), place_of(own)) {
        (None, None) => vec![jump(own, Place::First), jump(USER, Place::First)],
        (None, Some(_)) => vec![jump(USER, Place::First)],
        (Some(user), None) => vec![jump(own, Place::After(forward[user].handle))],
        (Some(user), Some(ours)) if ours < user => vec![
            Edit::RemoveRule { chain: FORWARD.to_owned(), handle: forward[ours].handle },
            jump(own, Place::After(forward[user].handle)),
        ],
        _ => Vec::new(),
    }
}

fn jumps_to(rule: &RuleInfo, chain: &str) -> bool {
    let mut steps = rule.expressions.iter().filter(|step| **step != ExprInfo::Known(Expr::Counter));
    let jumps = |step: &ExprInfo| matches!(step, ExprInfo::Known(Expr::Verdict(Verdict::Jump(to))) if to == chain);
    steps.next().is_some_and(jumps) && steps.next().is_none()
}

fn same(there: &[RuleInfo], wanted: &[Rule]) -> bool {
    let is = |(there, wanted): (&RuleInfo, &Rule)| {
        there.expressions.iter().eq(&wanted.0.iter().cloned().map(ExprInfo::Known).collect::<Vec<_>>())
    };
    there.len() == wanted.len() && there.iter().zip(wanted).all(is)
}

/// `-i <link> -j ACCEPT` and `-o <link> -j ACCEPT`
fn accepting(link: &str) -> [Rule; 2] {
    [MetaKey::InputName, MetaKey::OutputName].map(|key| {
        // iptables compares names including the terminating zero.
        let value = [link.as_bytes(), &[0]].concat();
        let named =
            [Expr::Meta { key, to: Reg(0) }, Expr::Cmp { from: Reg(0), compare: Compare::Equal, value }, Expr::Counter];
        Rule::new().with(named).verdict(Verdict::Accept)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "SKEP-ab12";

    fn chain(name: &str, is_base: bool) -> ChainInfo {
        let hook = is_base.then(|| (HookPoint::Forward, 0, "filter".to_owned()));
        ChainInfo { table: TABLE.to_owned(), name: name.to_owned(), hook, drops: is_base }
    }

    fn jump(handle: u64, to: &str) -> RuleInfo {
        let expressions = [Expr::Counter, Expr::Verdict(Verdict::Jump(to.to_owned()))].map(ExprInfo::Known).to_vec();
        RuleInfo { chain: FORWARD.to_owned(), handle, expressions }
    }

    /// Jumps that are added to FORWARD, as (target, place).
    fn put(edits: &[Edit]) -> Vec<(String, Place)> {
        let jump = |edit: &Edit| match edit {
            Edit::Rule { chain, rule, place } if chain == FORWARD => match rule.0.last() {
                Some(Expr::Verdict(Verdict::Jump(to))) => Some((to.clone(), *place)),
                _ => None,
            },
            _ => None,
        };
        edits.iter().filter_map(jump).collect()
    }

    #[test]
    fn the_users_chain_comes_first_and_ours_right_behind_it() {
        let mut there = Filter { chains: vec![chain(FORWARD, true)], ..Filter::default() };
        let (first, own, user) = (Place::First, OWN.to_owned(), USER.to_owned());
        assert_eq!(put(&missing_edits(&there, OWN, &[])), [(own.clone(), first), (user.clone(), first)]);

        // Chains that a former dockerd has left.
        there.chains.extend([chain(USER, false), chain("DOCKER-FORWARD", false)]);
        there.forward = vec![jump(7, USER), jump(8, "DOCKER-FORWARD")];
        assert_eq!(put(&missing_edits(&there, OWN, &[])), [(own.clone(), Place::After(7))]);

        there.chains.push(chain(OWN, false));
        there.forward = vec![jump(7, USER), jump(8, "DOCKER-FORWARD"), jump(9, OWN)];
        assert_eq!(missing_edits(&there, OWN, &[]), [], "others may come between");
        there.forward.rotate_right(1);
        let edits = missing_edits(&there, OWN, &[]);
        assert_eq!(edits[0], Edit::RemoveRule { chain: FORWARD.to_owned(), handle: 9 });
        assert_eq!(put(&edits), [(own, Place::After(7))], "but the user's rules see our packets before us");
    }

    #[test]
    fn uninstalling_keeps_the_rules_of_others() {
        let mut there = Filter {
            chains: vec![ChainInfo { drops: false, ..chain(FORWARD, true) }, chain(USER, false), chain(OWN, false)],
            forward: vec![jump(7, USER), jump(8, OWN)],
            ..Filter::default()
        };
        assert_eq!(uninstall_edits(&there, &[], OWN), [Edit::RemoveTable]);
        let forward = FORWARD.to_owned();
        let ours = [
            Edit::RemoveRule { chain: forward, handle: 8 },
            Edit::Flush(OWN.to_owned()),
            Edit::RemoveChain(OWN.to_owned()),
        ];
        assert_eq!(uninstall_edits(&there, &[jump(1, "f2b")], OWN), ours);
        there.chains.push(chain("ufw-before-forward", false));
        assert_eq!(uninstall_edits(&there, &[], OWN), ours);
        there.chains.remove(2);
        assert_eq!(uninstall_edits(&there, &[], OWN), []);
    }

    #[test]
    fn a_ruleset_not_made_by_iptables_is_left_alone() {
        let there = Filter { chains: vec![chain("forward", true)], ..Filter::default() };
        assert_eq!(missing_edits(&there, OWN, &["docker0".to_owned()]), []);
    }
}
