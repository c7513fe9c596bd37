//! The options that select and configure a store.

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use spanlog::Options;

use crate::conf::Conf;
use crate::directory;
use crate::failure::{Failure, Outcome};
use crate::options::{Flags, OptionArgs, Usual};

/// The options that select a store.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Store")]
pub struct StoreArgs<F: Flags = Usual> {
    /// Root directory of the store. Holds the consume queues and metadata, and the commit log
    /// unless --directory is given [default: the environment variable SPANLOG_ROOT]
    #[arg(long, value_name = "DIR", conflicts_with = "conf")]
    pub root: Option<PathBuf>,
    /// Directory for commit log segments, or several separated by ':' or ','; the option can be
    /// repeated. A directory with these characters in its name must exist. SETTING is a role
    /// (read-write, cold, retiring, draining, read-only) or a threshold of this directory
    /// (clean:75%, force:85%, refuse:2GiB of free space; `inherit` removes them). The option
    /// creates a store, or finds the log of a broker. An existing store keeps what it has saved,
    /// except with `spanlog config`
    #[arg(long = "directory", value_name = "DIR[=SETTING,...]", conflicts_with = "conf",
        value_parser = directory::parser())]
    pub paths: Vec<OsString>,
    /// Read root, directories, sizes, thresholds and retention from the configuration file of a
    /// RocketMQ broker. Command-line options take precedence
    #[arg(long, value_name = "FILE")]
    pub conf: Option<PathBuf>,
    /// The options for opening the store.
    #[command(flatten)]
    pub options: OptionArgs<Options, F>,
}

/// The root and options of a store that is not open yet.
#[derive(Clone, Debug)]
pub struct Target {
    /// Root directory.
    pub root: PathBuf,
    /// Options for opening it.
    pub options: Options,
    /// The configuration file, if it selected the store.
    pub conf: Option<Conf>,
    /// The saved options, if the store has any that can be read.
    pub saved: Option<Options>,
    /// Whether the command line sets the segment size.
    pub has_segment_size: bool,
}

impl<F: Flags> StoreArgs<F> {
    /// Returns true if --root or --conf is given.
    pub fn is_named(&self) -> bool {
        self.root.is_some() || self.conf.is_some()
    }

    /// Returns the store that the command line selects, or else that of `SPANLOG_ROOT`.
    ///
    /// # Errors
    /// A usage error if there is none; `invalid` for a configuration file with errors.
    pub fn target(&self) -> Outcome<Target> {
        match (&self.root, &self.conf) {
            (Some(root), _) => self.target_at(root),
            (None, Some(path)) => self.target_from_conf(path),
            // clap's support for variables would make this one conflict with --conf.
            (None, None) => match env::var_os("SPANLOG_ROOT").filter(|root| !root.is_empty()) {
                Some(root) => self.target_at(Path::new(&root)),
                None => Err(Failure::usage(
                    "no store given: use --root DIR or --conf FILE, or set SPANLOG_ROOT",
                )),
            },
        }
    }

    /// Returns the store at `root`.
    pub fn target_at(&self, root: &Path) -> Outcome<Target> {
        let mut target = self.configured(root.to_owned(), Options::new())?;
        target.options.directories = directory::options(&self.paths, target.options.thresholds)?;
        Ok(target)
    }

    fn target_from_conf(&self, path: &Path) -> Outcome<Target> {
        let conf = Conf::read(path)?;
        let mut target = self.configured(conf.root.clone(), conf.options.clone())?;
        if target.saved.is_none() {
            // What the file does not say, the broker does by default.
            let Options { retention, forced_clean, .. } = target.options;
            target.options = target.options.retention(retention).forced_clean(forced_clean);
        }
        Ok(Target { conf: Some(conf), ..target })
    }

    /// Applies the options of the command line.
    fn configured(&self, root: PathBuf, mut options: Options) -> Outcome<Target> {
        self.options.apply(&mut options)?;
        // Opening reports the error, if it matters.
        let saved = Options::saved(&root).ok().flatten();
        let has_segment_size = self.options.has("segment_size");
        let mut target = Target { root, options, conf: None, saved, has_segment_size };
        // A command that maintains a store must not append to its topics, but the owner of a shared
        // store delivers for all processes.
        target.options.deliver = target.is_shared();
        Ok(target)
    }
}

impl Target {
    /// Returns true if other processes can use the store together with this one.
    pub fn is_shared(&self) -> bool {
        self.options.shared || self.saved.as_ref().is_some_and(|saved| saved.shared)
    }

    /// Returns the saved options as they are now. Without any, returns those that an opening would
    /// save: the broker's, or those that delete nothing.
    pub fn policy(&self) -> Options {
        match Options::saved(&self.root) {
            Ok(Some(saved)) => saved,
            _ if self.conf.is_some() => self.options.clone(),
            _ => Options::new().retention(Duration::MAX).forced_clean(false),
        }
    }
}
