//! PostgreSQL's unlogged tables in planned work.

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::process::Process;
use trine_tests::{Cluster, Options, scenario, wait_until};

use crate::sessions::client::{LONG, Session, WRITER};
use crate::sessions::{in_turn, switch_over};

/// The rows, the next number, the foreign keys of a cycle with rows, and how many relations are unlogged.
const STATE: &str = "select concat_ws(' ', (select count(*) from cache join uses using (id)), \
    (select last_value from cache_id_seq), \
    (select count(*) from hen, egg, pg_constraint where conname in ('hen_id_fkey', 'egg_id_fkey')), \
    (select count(*) from pg_class where relpersistence = 'u' and relkind <> 'i' and relkind <> 't'))";

fn stop(cluster: &Cluster, nodes: &[&str]) -> Result<()> {
    let agents = nodes.iter().map(|node| cluster.agent(node)).collect::<Result<Vec<_>>>()?;
    agents.iter().try_for_each(|agent| cluster.signal(*agent, Signal::TERM))?;
    wait_until("the agents to end", LONG, || Ok(!agents.iter().any(|agent| Process::alive(*agent))))
}

#[test]
fn planned_work_keeps_unlogged_rows_or_is_refused() {
    scenario("unlogged", &Options::local(), |s| {
        let (cluster, [_, _, last]) = (&s.cluster, in_turn(&s.cluster)?);
        let mut session = Session::open(cluster, last, WRITER)?;
        session.run(
            "create unlogged table cache (id serial primary key); \
             create unlogged table hen (id int primary key); insert into hen values (1); \
             create unlogged table egg (id int primary key references hen); insert into egg values (1); \
             alter table hen add foreign key (id) references egg; \
             create unlogged table \"odd\\'\" (id serial); insert into \"odd\\'\" default values; \
             alter sequence \"odd\\'_id_seq\" set logged; \
             do $$ begin if current_setting('server_version_num')::int < 190000 then \
             alter database app set standard_conforming_strings = off; end if; end $$; \
             create unlogged table uses (id int references cache); \
             insert into cache select from generate_series(1, 1000); insert into uses table cache",
        )?;
        let before = session.run(STATE)?;
        ensure!(before == "1000 1000 2 6", "{before}");
        cluster.trine_ok(&["set", "engine.parameters.max_connections=90", "--yes"])?;
        ensure!(session.run(STATE)? == before, "after a change of settings");

        let primary = cluster.wait_healthy()?.primary.unwrap();
        let mut session = Session::open(cluster, in_turn(cluster)?[2], WRITER)?;
        stop(cluster, &[&primary])?;
        ensure!(session.run(STATE)? == before, "after the stop of an agent");
        cluster.start_node(&primary)?;

        session.run(
            "create unlogged table large (a text); alter table large alter a set storage external; \
             insert into large select repeat('x', 1000000) from generate_series(1, 70)",
        )?;
        cluster.wait_healthy()?;
        let refused = cluster.trine(&["switchover"])?;
        let said = String::from_utf8_lossy(&refused.stderr);
        ensure!(!refused.status.success() && said.contains("app.public.large"), "{said}");

        // The primary alone, the whole cluster with the primary last, and the whole cluster at once.
        let orders: [&[&[usize]]; 3] = [&[&[0]], &[&[1], &[2], &[0]], &[&[0, 1, 2]]];
        for turns in orders {
            let nodes = in_turn(cluster)?;
            for together in turns {
                stop(cluster, &together.iter().map(|index| nodes[*index]).collect::<Vec<_>>())?;
            }
            turns.concat().into_iter().try_for_each(|index| cluster.start_node(nodes[index]))?;
            cluster.wait_healthy()?;
            session = Session::open(cluster, last, WRITER)?;
            ensure!(session.run("select count(*) from large")? == "70", "after the stops {turns:?}");
            ensure!(session.run(STATE)? == "1000 1000 2 7", "after the stops {turns:?}");
        }
        cluster.trine_ok(&["set", "engine.disposable_tables=[\"app.*.large\"]", "--yes"])?;
        switch_over(cluster)?;
        ensure!(session.run("select count(*) from large")? == "0");
        ensure!(session.run(STATE)? == "1000 1000 2 7", "beside a disposable table");
        // The last checks read each table on the standbys.
        session.run(r#"drop table cache, uses, hen, egg, large, "odd\'""#).map(drop)
    });
}
