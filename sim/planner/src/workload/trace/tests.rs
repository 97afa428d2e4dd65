use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use tidegate_scheduler::resources::Resources;

use super::*;
use crate::workload::RowRule;
use tidegate_sim_base::Micros;

const TABLE: &str = "\
job_id,submit_time,num_gpu,duration,vc,user
1,0,8,147,vision,Zoë
2,30,12,157.5,speech,bob
";

fn read_bytes(text: &[u8]) -> Result<Workload, TraceError> {
    read(text, &TraceOptions::default())
}

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
    packer.write_all(text).unwrap();
    packer.finish().unwrap()
}

fn utf16(text: &str, big: bool) -> Vec<u8> {
    text.encode_utf16().flat_map(|unit| if big { unit.to_be_bytes() } else { unit.to_le_bytes() }).collect()
}

#[test]
fn a_table_gives_the_same_jobs_in_any_file_format() {
    let expected = read_bytes(TABLE.as_bytes()).unwrap();
    let [first, second] = &expected.jobs[..] else { panic!("{expected:?}") };
    assert_eq!(
        (&*first.name, first.user.as_deref(), first.team.as_deref()),
        ("1", Some("Zoë"), Some("vision"))
    );
    assert_eq!(first.needs, Resources { vcpu: 8, memory_mib: 0, gpu_milli: 8000 });
    assert_eq!((second.instances, second.needs.gpu_milli, second.runs), (2, 6000, Micros(157_500_000)));
    let marked = |prefix: &[u8], text: Vec<u8>| [prefix, &text].concat();
    let reversed: String = TABLE
        .lines()
        .map(|line| line.split(',').rev().collect::<Vec<_>>().join(",") + "\n")
        .collect::<String>()
        .to_uppercase()
        .replace("VISION", "vision")
        .replace("SPEECH", "speech")
        .replace("ZOË", "Zoë")
        .replace("BOB", "bob");
    for (name, text) in [
        ("gzip", gzip(TABLE.as_bytes())),
        ("UTF-8 with its mark", marked(b"\xEF\xBB\xBF", TABLE.into())),
        ("UTF-16 with its mark", marked(b"\xFF\xFE", utf16(TABLE, false))),
        ("big-endian UTF-16 with its mark", marked(b"\xFE\xFF", utf16(TABLE, true))),
        ("CRLF", TABLE.replace('\n', "\r\n").into()),
        ("CR", TABLE.replace('\n', "\r").into()),
        ("semicolons", TABLE.replace(',', ";").into()),
        ("semicolons and decimal comma", TABLE.replace(',', ";").replace('.', ",").into()),
        ("tabs", TABLE.replace(',', "\t").into()),
        (
            "quotes",
            TABLE
                .replace(',', "\",\"")
                .replace('\n', "\"\n\"")
                .trim_end_matches('"')
                .replacen("job", "\"job", 1)
                .into(),
        ),
        ("other order and capitals", reversed.into()),
    ] {
        let found = read_bytes(&text).expect(name);
        assert_eq!(Workload { reading: expected.reading.clone(), ..found }, expected, "{name}");
    }
}

#[test]
fn another_encoding_is_refused_until_it_is_named() {
    let latin = |text: &str| Vec::from_iter(text.chars().map(|c| u8::try_from(c).unwrap()));
    let json = "[{\"submit_time\": 0, \"cpus\": 1, \"duration\": 5,\n\"user\": \"Zoë\"}]";
    let aligned =
        "User Submit_time CPUs Duration\n---- ----------- ---- --------\n Zoë          10    4      125\n";
    let long = format!("user,submit_time,cpus,duration\n{}Zoë,9,1,5\n", "bob,0,1,5\n".repeat(9000));
    for (text, bytes, name, line) in [
        (TABLE, latin(TABLE), "windows-1252", Some(2)),
        (json, latin(json), "latin1", Some(2)),
        (aligned, latin(aligned), "cp1252", Some(3)),
        (&*long, gzip(&latin(&long)), "windows-1252", Some(9002)),
        (TABLE, utf16(TABLE, false), "utf-16le", None),
        (TABLE, gzip(&utf16(TABLE, true)), "utf-16be", None),
    ] {
        let error = read_bytes(&bytes).unwrap_err();
        assert!(error.problem.contains("`--encoding ") && error.line == line, "{name}: {error}");

        let options = TraceOptions { encoding: Some(name.parse().unwrap()), ..TraceOptions::default() };
        let jobs = read(&bytes[..], &options).unwrap().jobs;
        assert!(jobs.iter().any(|job| job.user.as_deref() == Some("Zoë")), "{name}");
        assert_eq!(jobs, read_bytes(text.as_bytes()).unwrap().jobs, "{name}");
    }
    assert_eq!(read_bytes(aligned.as_bytes()).unwrap().jobs[0].runs, Micros::seconds(125));
}

#[test]
fn dates_become_times_since_the_first_job() {
    let text = "submitted_at;cpus;duration\n03/04/2017 17:20;4;60\n03/04/2017 17:21;4;60\n";
    let error = read_bytes(text.as_bytes()).unwrap_err().to_string();
    assert_eq!(
        error,
        "line 2, column `submitted_at`: `03/04/2017 17:20` is 2017-04-03 with `--dates day-first`, or 2017-03-04 with \
         `--dates month-first`; say how to read the dates\n  2 | 03/04/2017 17:20;4;60"
    );
    let options = TraceOptions { dates: Some(DateOrder::MonthFirst), ..TraceOptions::default() };
    let workload = read(text.as_bytes(), &options).unwrap();
    assert_eq!(workload.begins.unwrap().0, 1_488_648_000_000_000);
    assert_eq!(workload.jobs[1].submitted, Micros::seconds(60));
    assert_eq!(workload.notes, ["The trace names no time zone; its dates were read as UTC."]);
    let epoch = read_bytes(b"submit_time,cpus,duration\n1488648000,4,60\n0,4,60\n").unwrap();
    assert_eq!((epoch.begins, epoch.jobs.len(), epoch.notes.len()), (workload.begins, 1, 0));
}

#[test]
fn each_skipped_row_is_counted_with_its_reason() {
    let text = "\
name,cpu_milli,memory_mib,num_gpu,gpu_milli,gpu_spec,creation_time,deletion_time,scheduled_time
p0,12000,16384,1,1000,,0,100,0
p1,6500,12288,1,460,V100M16|V100M32,50,100,60
p2,1000,1,0,0,,70,200,
p3,1000,1,0,0,,80,80,80
p4,0,1,0,0,,80,90,80
p5,many,1,0,0,,80,90,80
Total,9,9,9,9,,9,9,9
";
    let workload = read_bytes(text.as_bytes()).unwrap();
    assert_eq!(workload.jobs[1].needs, Resources { vcpu: 7, memory_mib: 12_288, gpu_milli: 460 });
    assert_eq!(
        (workload.jobs[1].waited, workload.jobs[1].runs),
        (Some(Micros::seconds(10)), Micros::seconds(40))
    );
    let left_out: u64 = workload.rows.left_out.values().map(|rows| rows.count).sum();
    assert_eq!((workload.rows.used, left_out, workload.rows.total()), (1, 5, 7), "p1 is repaired");
    assert_eq!(workload.rows.left_out[&drafts::NEVER_RAN].first_lines, [4, 5]);
    assert_eq!(workload.rows.left_out[&RowRule("a value is not a number")].first_lines, [7]);
    assert_eq!(workload.jobs.iter().filter(|job| job.gpu_model.is_some()).count(), 1);
}

const LOG: &str = "\
; MaxProcs: 100
; UnixStartTime: 843480031
1 0 5 100 10 -1 -1 10 200 -1 1 7 3 -1 2 -1 -1 -1
2 10 5 300 -1 -1 -1 10 200 -1 1 7 3 -1 2 -1 -1 -1
3 20 5 300 10 -1 -1 10 200 -1 1 7 3 -1 2 -1 -1 -1
4 30 5 0 10 -1 -1 10 200 -1 1 7 3 -1 2 -1 -1 -1
5 30 5 9 101 -1 -1 10 200 -1 1 7 3 -1 2 -1 -1 -1
6 30 5 9 10 -1 -1 10 -1 -1 1 7 3 -1 2 -1 -1 -1
7 30 5 9 10
";

#[test]
fn a_log_is_filtered_by_the_chosen_rules() {
    let workload = read_bytes(LOG.as_bytes()).unwrap();
    assert_eq!((workload.cpus, workload.begins.unwrap().0), (Some(100), 843_480_031_000_000));
    let runs: Vec<(u32, Micros)> = workload.jobs.iter().map(|job| (job.cpus(), job.runs)).collect();
    assert_eq!(runs, [(10, Micros::seconds(100)), (10, Micros::seconds(200)), (10, Micros::seconds(200))]);
    assert_eq!((workload.rows.used, workload.rows.repaired.len(), workload.rows.total()), (1, 2, 7));
    let job = &workload.jobs[0];
    assert_eq!(
        (job.user.as_deref(), job.team.as_deref(), job.pool.as_deref()),
        (Some("7"), Some("3"), Some("2"))
    );
    let options = TraceOptions { swf: SwfRules::Zhang, ..TraceOptions::default() };
    let workload = read(LOG.as_bytes(), &options).unwrap();
    let requested: Vec<(u32, Micros, Option<Micros>)> =
        workload.jobs.iter().map(|job| (job.cpus(), job.runs, job.requested)).collect();
    assert_eq!(requested.len(), 5);
    assert_eq!(requested[1], (10, Micros::seconds(300), Some(Micros::seconds(200))));
    assert_eq!(requested[4], (10, Micros::seconds(9), Some(Micros::seconds(9))));
}

#[test]
fn invalid_files_are_refused_with_a_suggested_fix() {
    for (text, message) in [
        (&b""[..], "the trace is empty"),
        (
            b"PK\x03\x04\x14\x00",
            "the file is a zip file or an Excel workbook; unpack it, or save its sheet as CSV",
        ),
        (
            b"\x28\xB5\x2F\xFD\x04",
            "the file is compressed with zstd; unpack it with `zstd -d`; only gzip is read directly",
        ),
        (
            b"\x00\x01\x02\x00\x00\x00",
            "the file is no text; a trace is an SWF log, a table such as CSV, or JSON, also gzipped. UTF-16 without a \
             byte order mark needs `--encoding utf-16le` or `utf-16be`",
        ),
        (b"hello\n", "line 1: no format of traces is recognised. A table needs a line of column names"),
        (
            b"submit_time,duration\n0,5\n",
            "line 1: no column says how large the jobs are; name it `cpus` or `gpus`. The columns are: submit_time, duration",
        ),
        (
            b"gpus,duration\n1,5\n",
            "line 1: no column says when the jobs were submitted; name it `submit_time`",
        ),
        (
            b"name,cpu_milli,num_gpu,gpu_milli\na,1,0,0\n",
            "line 1: no column says how long the jobs ran; name it `duration`",
        ),
        (b"submit_time,gpus,duration\n", "the trace has no rows"),
        (
            b"submit_time,gpus,duration\n0,1,long\n",
            "line 2, column `duration`: `long` is not a number; write for example `3600`",
        ),
        (
            b"submit_time,gpus,duration\n0,1,0\n0,1,0\n",
            "line 2: none of the 2 rows is a job that ran; most were left out because of this: it never ran",
        ),
        (
            b"submit_time,gpus,duration\n0,1,\"1,234\"\n",
            "line 2, column `duration`: `1,234` could be read in two ways",
        ),
        (b"trace,start_s,end_s,available\na,0,5,1\n", "line 1: this is a spot trace"),
        (
            b"; Version: 2\n1 2 3\n",
            "line 2: the row has 3 numbers instead of 18; write -1 for what is unknown\n  2 | 1 2 3",
        ),
    ] {
        let error = read_bytes(text).unwrap_err().to_string();
        assert!(error.starts_with(message), "{error}\ninstead of\n{message}");
    }
    let packed = gzip(TABLE.repeat(500).as_bytes());
    let error = read_bytes(&packed[..packed.len() / 2]).unwrap_err().to_string();
    assert!(error.ends_with("is the file complete?"), "{error}");
}

#[test]
fn trace_formats_can_be_selected_by_name() {
    assert_eq!("Philly".parse(), Ok(TraceFormat::Table));
    let options = TraceOptions { format: Some(TraceFormat::Swf), ..TraceOptions::default() };
    let error = read(TABLE.as_bytes(), &options).unwrap_err().to_string();
    assert!(error.starts_with("line 1, column `1`: `job_id` is not a number"), "{error}");
    assert_eq!(
        "xls".parse::<TraceFormat>().unwrap_err().to_string(),
        "`xls` is no format of traces; the formats are swf, sacct, table, json, pbs, lsf, sge, azureml and kubernetes"
    );
}
