//! `make demo`: builds what the scripts in `examples/demo` need, and runs them.

use anyhow::Result;
use xshell::cmd;

use crate::session::{Session, Step};
use crate::{environment, packages, tools};

/// Builds only the command, so that the first part can start before the libraries are compiled.
fn use_command(step: &Step) -> Result<()> {
    let built = packages::build_part(step.session, "build-command", &["--bin=spanlog"])?;
    step.sh.set_var("SPANLOG", built.join("spanlog"));
    Ok(())
}

fn use_packages(step: &Step) -> Result<()> {
    step.sh.set_var("SPANLOG_PREFIX", packages::c(step)?);
    step.sh.set_var("SPANLOG_PYTHON", packages::python(step)?);
    step.sh.set_var("SPANLOG_NODE_PROJECT", packages::node(step)?);
    Ok(())
}

/// The suite that runs the parts of `make demo`. Each of them checks what it shows.
pub fn test(step: &Step) -> Result<()> {
    step.sh.set_var("SPANLOG", packages::command(step)?);
    step.sh.set_var("BUILD", packages::build(step)?);
    use_packages(step)?;
    for part in ["disks", "drain", "rebuild", "queue", "languages"] {
        step.check(part, cmd!(step.sh, "examples/demo/{part}.sh"));
    }
    Ok(())
}

/// Shows a store on three disks, a drain, a rebuild, a record queue, and four languages.
pub fn store(session: &Session) -> Result<()> {
    tools::set_up(&["demo"])?;
    session.step("demo", |step| {
        let sh = &step.sh;
        use_command(step)?;
        step.run_in_terminal(cmd!(sh, "examples/demo/disks.sh"))?;
        step.run_in_terminal(cmd!(sh, "examples/demo/drain.sh"))?;
        step.run_in_terminal(cmd!(sh, "examples/demo/rebuild.sh"))?;

        println!("\nThe next parts need the examples and the libraries.");
        sh.set_var("BUILD", packages::build(step)?);
        step.run_in_terminal(cmd!(sh, "examples/demo/queue.sh"))?;

        println!("\nInstalling the packages for C, Python and Node.js in the target directory.");
        use_packages(step)?;
        step.run_in_terminal(cmd!(sh, "examples/demo/languages.sh"))?;
        println!("\nEnd of the demo. `make demo-replication` shows automatic failover.");
        Ok(())
    })
}

/// Provides what `tests/cluster/group.py` needs.
pub fn use_group(step: &Step) -> Result<()> {
    step.sh.set_var("SPANLOG", packages::command_with_etcd(step)?);
    step.sh.set_var("SPANLOG_PYTHON", packages::python(step)?);
    Ok(())
}

/// Shows how a group on etcd survives a kill and bad disks.
pub fn replication(session: &Session) -> Result<()> {
    tools::set_up(&["demo-replication"])?;
    session.step("demo", |step| {
        use_group(step)?;
        let modules = environment::root().join("integrations/rocketmq/tests");
        step.run_in_terminal(
            cmd!(step.sh, "python3 tests/cluster/demo.py").env("PYTHONPATH", modules),
        )
    })
}
