//! `trine init`: checks the settings of a new cluster, and creates the folders of its nodes.

use crate::args::{InitArgs, NodeSpec};
use crate::create::{ClusterPlan, ClusterSpec, io_failure, last_steps};
use crate::failure::CliResult;
use crate::follow::{Source, check_engine};
use crate::{print, settings};

pub(crate) async fn init(args: &InitArgs) -> CliResult {
    let out = std::path::absolute(&args.out).map_err(|e| io_failure("use", &args.out, &e))?;
    let source = Source::examine(&args.source, args.config.as_deref(), &args.set).await?;
    // The default can't be told from a choice.
    if let Some(source) = source.as_ref().filter(|_| args.engine != "postgres") {
        check_engine(&source.engine, &args.engine)?;
    }
    let mut overrides = settings::overrides(None, source.as_ref().map_or(&[], |source| &source.settings))?;
    settings::merge(&mut overrides, settings::overrides(args.config.as_deref(), &args.set)?);
    let wanted = ClusterSpec {
        cluster: &args.cluster,
        engine: source.as_ref().map_or(&args.engine, |source| &source.engine),
        nodes: &args.nodes,
        overrides: &overrides,
        file: args.config.as_deref(),
        is_local: false,
    };
    let dir_of = |spec: &NodeSpec| args.node_dir.clone().unwrap_or_else(|| out.join(spec.name.as_str()));
    let mut plan = ClusterPlan::new(&wanted, dir_of)?;
    plan.check_unused(&out)?;
    plan.check_description()?;
    plan.check_version()?;
    if let Some(config) = plan.configs().next() {
        crate::check::check_planned(config).await?;
    }
    let effect = match source {
        Some(source) => Some(source.write(&mut plan, &out)?),
        None => plan.write(&out).map(|()| None)?,
    };
    print::line(format!("Created cluster {} ({}) in {}:", plan.cluster, plan.cluster_id, out.display()));
    for config in plan.configs() {
        let here = out.join(config.node.as_str());
        print::line(format!("  {} for {}", here.display(), config.me.address));
    }
    effect.into_iter().for_each(print::line);
    print::line("\nNext:");
    if args.node_dir.is_some() {
        for config in plan.configs() {
            let here = out.join(config.node.as_str());
            print::line(format!(
                "  copy {}/ to {} on {}",
                here.display(),
                config.dir.display(),
                config.me.address
            ));
        }
    } else {
        print::line(
            "  copy each directory to the same path on its machine (or use --node-dir), and keep the file \
             modes",
        );
    }
    last_steps(&plan, &out).into_iter().for_each(print::line);
    Ok(())
}
