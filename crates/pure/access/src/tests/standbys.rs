//! Tests of promoting a volume's standby copy after its node is lost.

use std::time::Duration;

use skep_model::data::volume::{Home, Origin, Standby, StandbyCopy, Volume};
use skep_model::resource::Resource;

use super::volumes::{DATA, id, marker, promote};
use super::*;

const GROUP: [&str; 2] = [DATA, "shop_wal"];

/// Both volumes have their home on `n1`, and their standby, with the epoch 2 and these moments, on `n2`.
pub(super) fn with_standbys(seconds: [Option<i64>; 2]) -> Swarm {
    let mut swarm = volumes::shop();
    for (name, second) in GROUP.into_iter().zip(seconds) {
        swarm.settle(name, "shop");
        let volume = swarm.view().get::<Volume>(name).unwrap();
        let mut status = volume.status.clone();
        status.standby = Some(Standby {
            node: id("n2"),
            epoch: status.next_epoch(),
            group: GROUP.map(Into::into).into(),
            every: Duration::from_secs(1),
            max_pause: Duration::from_secs(1),
            since: Timestamp::ZERO,
        });
        swarm.change(swarm.view().put(Resource::with_status(name, volume.spec.clone(), status)));
        let moment = second.map(Timestamp::from_secs);
        let copy = StandbyCopy { marker: marker(2), moment, bytes: None, done_bytes: None, pause: None, problem: None };
        swarm.report("n2", |report| drop(report.standbys.insert(name.into(), copy)));
    }
    swarm
}

#[test]
fn a_standby_is_promoted_with_its_group_once_the_home_is_lost() {
    for node in ["", "n2"] {
        let mut swarm = with_standbys([Some(5), Some(5)]);
        swarm.refuses(&promote(node, None), "is up and has the data");
        swarm.lose("n1");
        let age = swarm.index - 5;
        let told = swarm.ask(ADMIN, &promote(node, None)).unwrap().reply.warnings.join(" ");
        for part in
            [&format!("on n2, which is {age} seconds old"), "shop_wal", "after 1970-01-01T00:00:05Z is given up"]
        {
            assert!(told.contains(part), "{told}");
        }
        let home = Home::Node { node: id("n2"), epoch: 3, origin: Some(Origin::SetAside(marker(2).key())) };
        for name in GROUP {
            assert_eq!(swarm.view().get::<Volume>(name).unwrap().status.home, home);
        }
    }
}

#[test]
fn a_standby_that_is_not_whole_or_not_of_one_moment_is_not_promoted() {
    for (seconds, text) in [
        ([None, None], "n2 has no whole copy"),
        ([Some(5), None], "the same moment of shop_wal"),
        ([Some(5), Some(4)], "the same moment of shop_wal"),
    ] {
        let mut swarm = with_standbys(seconds);
        swarm.lose("n1");
        swarm.refuses(&promote("", None), text);
        swarm.lose("n2");
        swarm.refuses(&promote("", None), "n2 is down");
    }
    let mut swarm = volumes::shop();
    swarm.refuses(&promote("", None), "it has none");
    swarm.refuses(&promote("", Some("key")), "names no node");
}
