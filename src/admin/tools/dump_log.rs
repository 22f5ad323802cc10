//! `heliograph kafka-dump-log`: prints the files of partitions in the layout of Kafka's own tool.
//! It never changes a file, and also works on those of a running cluster.

mod consumer_groups;
mod decoder;
mod indexes;
mod json;
mod segment;
mod transactions;

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use self::decoder::DumpDecoder;
use self::segment::SegmentOptions;

const EXAMPLES: &str = "\
Examples:
  heliograph kafka-dump-log --print-data-log \\
      --files data/orders-0/*.log
  heliograph kafka-dump-log --mirror-state-decoder \\
      --files data/__mirror_state-7/00000000000000000000.log
  heliograph kafka-dump-log --verify-index-only \\
      --files 00000000000000000000.index,00000000000000000000.timeindex

The end of a file's name says what it holds: .log, .index, .timeindex, .txnindex
or .snapshot.

Exit codes:
  0  every file was read to its end
  1  invalid usage, or a file is missing or damaged (standard error says where)";

/// Print the records, batches and indexes in the files of a partition.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub struct Arguments {
    /// Files to print, separated by commas or spaces
    #[arg(long, value_name = "FILES", value_delimiter = ',', num_args = 1.., required = true)]
    files: Vec<PathBuf>,
    /// Print a line for each record, not only for each batch
    #[arg(long)]
    deep_iteration: bool,
    /// Print the keys and values of records, as text
    #[arg(long)]
    print_data_log: bool,
    /// Print records as those of __mirror_state
    #[arg(long, group = "decoder")]
    mirror_state_decoder: bool,
    /// Print records as those of __consumer_offsets
    #[arg(long, group = "decoder")]
    offsets_decoder: bool,
    /// Print records as those of __transaction_state
    #[arg(long, group = "decoder")]
    transaction_log_decoder: bool,
    /// Print records as those of __share_group_state
    #[arg(long, group = "decoder")]
    share_group_state_decoder: bool,
    /// Print only keys and values of records
    #[arg(long)]
    skip_record_metadata: bool,
    /// Compare indexes with the log without printing their entries
    #[arg(long)]
    verify_index_only: bool,
    /// Only check that indexes are well-formed, as at startup
    #[arg(long, conflicts_with = "verify_index_only")]
    index_sanity_check: bool,
}

/// Prints the files and returns the exit code.
pub fn run(arguments: &Arguments) -> ExitCode {
    let mut text = BufWriter::new(io::stdout().lock());
    let mut faults = io::stderr();
    let mut output = Output::new(&mut text, &mut faults);
    let printed = dump(arguments, &mut output).and_then(|()| output.text.flush());
    match printed {
        Ok(()) if !output.has_faults => ExitCode::SUCCESS,
        // The reader has closed the pipe.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Ok(()) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("heliograph kafka-dump-log: cannot write: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The tool's output: the contents of files, and separately what is wrong with them.
struct Output<'a> {
    text: &'a mut dyn Write,
    faults: &'a mut dyn Write,
    has_faults: bool,
}

impl<'a> Output<'a> {
    fn new(text: &'a mut dyn Write, faults: &'a mut dyn Write) -> Output<'a> {
        Output { text, faults, has_faults: false }
    }

    /// Reports damage, after everything that was printed before.
    fn fault(&mut self, path: &Path, fault: &str) -> io::Result<()> {
        self.has_faults = true;
        self.print_remark(&format!("{}: {fault}", path.display()))
    }

    /// Prints a remark that is no fault.
    fn print_remark(&mut self, remark: &str) -> io::Result<()> {
        self.text.flush()?;
        writeln!(self.faults, "{remark}")
    }
}

/// Prints all files. Fails only if the output cannot be written.
fn dump(arguments: &Arguments, output: &mut Output<'_>) -> io::Result<()> {
    let decoders = [
        (arguments.mirror_state_decoder, DumpDecoder::MirrorStates),
        (arguments.offsets_decoder, DumpDecoder::Offsets),
        (arguments.transaction_log_decoder, DumpDecoder::Transactions),
        (arguments.share_group_state_decoder, DumpDecoder::ShareStates),
        (arguments.print_data_log, DumpDecoder::Text),
    ];
    let decoder = decoders.into_iter().find_map(|(is_chosen, one)| is_chosen.then_some(one));
    let options = SegmentOptions {
        records: arguments.deep_iteration || decoder.is_some(),
        decoder,
        metadata: !arguments.skip_record_metadata,
    };
    let check = match (arguments.index_sanity_check, arguments.verify_index_only) {
        (true, _) => indexes::IndexCheck::Form,
        (_, true) => indexes::IndexCheck::Log,
        (false, false) => indexes::IndexCheck::LogAndPrint,
    };
    for path in &arguments.files {
        writeln!(output.text, "Dumping {}", path.display())?;
        let suffix = path.extension().and_then(|suffix| suffix.to_str()).unwrap_or_default();
        match suffix {
            "log" => segment::dump(path, &options, output)?,
            "index" => indexes::dump_offsets(path, check, output)?,
            "timeindex" => indexes::dump_times(path, check, output)?,
            "txnindex" => indexes::dump_aborted(path, output)?,
            "snapshot" => indexes::dump_producers(path, output)?,
            _ => output.fault(path, "the end of its name does not say what it holds")?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
