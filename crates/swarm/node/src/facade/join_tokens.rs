//! Lists the join tokens that expire or have a limited number of uses. Docker's two usual tokens, for workers and for
//! managers, are not listed here, because they are part of `GET /swarm`.

use skep_cluster::Result;
use skep_model::nodes::cluster::LimitedToken;

use super::Node;

impl Node {
    /// Lists all limited tokens, including those that are used up or expired, until they are removed.
    pub fn join_tokens(&self) -> Result<Vec<LimitedToken>> {
        let mut tokens: Vec<_> = self.view()?.join_tokens().cloned().collect();
        tokens.sort_by_key(|token| token.created_at);
        Ok(tokens)
    }
}
