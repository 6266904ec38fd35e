//! Edits single rules and chains in nftables tables that other programs also write, such as iptables' `ip filter`.
//! Everything else in such a table stays as it is.

use super::encode::{Batch, Encoder, message};
use super::expr::Rule;
use super::wire::{NLM_F_CREATE, NLM_F_EXCL};
use super::{Chain, Family, Place};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Creates the table if it does not exist.
    Table,
    /// Creates a chain. If the chain exists, the kernel refuses the whole batch.
    Chain(String, Chain),
    Rule {
        chain: String,
        rule: Rule,
        place: Place,
    },
    RemoveRule {
        chain: String,
        handle: u64,
    },
    /// Removes all rules of a chain.
    Flush(String),
    /// Removes a chain that has no rules and that no rule jumps to.
    RemoveChain(String),
    RemoveTable,
}

/// Encodes the edits, in their order, as one transaction.
pub fn batch(family: Family, table: &str, edits: &[Edit]) -> Batch {
    let mut encoder = Encoder::new(family, table);
    for edit in edits {
        match edit {
            Edit::Table => encoder.new_table(0),
            Edit::Chain(name, chain) => {
                encoder.new_chain(name, chain, NLM_F_CREATE | NLM_F_EXCL);
                chain.rules.iter().for_each(|rule| encoder.new_rule(name, rule, Place::Last));
            }
            Edit::Rule { chain, rule, place } => encoder.new_rule(chain, rule, *place),
            Edit::RemoveRule { chain, handle } => {
                encoder.begin(message::DELETE_RULE, 0);
                encoder.writer.text(1, table);
                encoder.writer.text(2, chain);
                encoder.writer.attribute(3, &handle.to_be_bytes());
                encoder.writer.end();
            }
            Edit::Flush(chain) => encoder.named(message::DELETE_RULE, 2, chain),
            Edit::RemoveChain(chain) => encoder.named(message::DELETE_CHAIN, 3, chain),
            Edit::RemoveTable => encoder.remove_table(),
        }
    }
    Batch::of(encoder.writer)
}
