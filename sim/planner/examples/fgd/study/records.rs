//! Reads a table with a header, plain or compressed. Every error names the file, the line and the column.

use anyhow::{Error, Result, anyhow, bail};
use csv::{Reader, ReaderBuilder, StringRecord};
use flate2::bufread::MultiGzDecoder;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::str::FromStr;

/// More rows than any list of a cluster has: a longer file is something else.
const ROWS: usize = 10_000_000;

pub(crate) struct CsvRecords {
    file: String,
    headers: Vec<String>,
    rows: Vec<(u64, StringRecord)>,
}

#[derive(Clone, Copy)]
pub(crate) struct TableRow<'a> {
    records: &'a CsvRecords,
    line: u64,
    fields: &'a StringRecord,
}

impl CsvRecords {
    pub(crate) fn open(path: &Path) -> Result<CsvRecords> {
        let file = path.display().to_string();
        let text = |error: std::io::Error| anyhow!("{file}: {error}");
        let mut bytes = BufReader::new(File::open(path).map_err(text)?);
        // Detect gzip by its magic bytes, because a file may have been decompressed without being renamed.
        let compressed = bytes.fill_buf().map_err(text)?.starts_with(&[0x1f, 0x8b]);
        let plain: Box<dyn Read> =
            if compressed { Box::new(MultiGzDecoder::new(bytes)) } else { Box::new(bytes) };
        CsvRecords::read(file, plain)
    }

    /// Reads the contents of a file with this name.
    pub(crate) fn read(file: String, from: impl Read) -> Result<CsvRecords> {
        let mut reader = ReaderBuilder::new().flexible(true).trim(csv::Trim::All).from_reader(from);
        let headers = reader.headers().map_err(|error| complain(&file, &error))?;
        let headers = headers.iter().map(str::to_owned).collect();
        let rows = rows(&file, &mut reader)?;
        if rows.is_empty() {
            bail!("{file}: no rows below the header");
        }
        Ok(CsvRecords { file, headers, rows })
    }

    pub(crate) fn file(&self) -> &str {
        &self.file
    }

    /// The index of a required column.
    pub(crate) fn column(&self, name: &str) -> Result<usize> {
        self.find(name).ok_or_else(|| {
            anyhow!("{}:1: no column `{name}`; the columns are: {}", self.file, self.headers.join(", "))
        })
    }

    /// The index of an optional column.
    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        self.headers.iter().position(|header| header == name)
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = TableRow<'_>> {
        self.rows.iter().map(|(line, fields)| TableRow { records: self, line: *line, fields })
    }
}

fn rows(file: &str, reader: &mut Reader<impl Read>) -> Result<Vec<(u64, StringRecord)>> {
    let mut rows = Vec::new();
    for record in reader.records() {
        let record = record.map_err(|error| complain(file, &error))?;
        if rows.len() == ROWS {
            bail!("{file}: more than {ROWS} rows");
        }
        rows.push((record.position().map_or(0, csv::Position::line), record));
    }
    Ok(rows)
}

fn complain(file: &str, error: &csv::Error) -> Error {
    let line = error.position().map(|at| format!(":{}", at.line()));
    anyhow!("{file}{}: {error}", line.unwrap_or_default())
}

impl<'a> TableRow<'a> {
    pub(crate) fn text(self, column: usize) -> Result<&'a str> {
        self.fields.get(column).ok_or_else(|| self.wrong(column, "the row ends before this column"))
    }

    pub(crate) fn number<T: FromStr>(self, column: usize) -> Result<T> {
        let text = self.text(column)?;
        text.parse().map_err(|_| self.wrong(column, &format!("`{text}` is not a number in the valid range")))
    }

    /// An error in a column of this row.
    pub(crate) fn wrong(self, column: usize, what: &str) -> Error {
        let header = self.records.headers.get(column).map_or("?", String::as_str);
        anyhow!("{}:{}: column {} ({header}): {what}", self.records.file, self.line, column + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<CsvRecords> {
        CsvRecords::read("list.csv".to_owned(), text.as_bytes())
    }

    #[test]
    fn errors_name_file_line_and_column() {
        let records = read("name,cpu\na,1\nb,x\nc\n").expect("a table");
        let cpu = records.column("cpu").expect("a column");
        let numbers: Vec<_> =
            records.rows().map(|row| row.number::<u32>(cpu).map_err(|error| error.to_string())).collect();
        assert_eq!(
            numbers,
            [
                Ok(1),
                Err("list.csv:3: column 2 (cpu): `x` is not a number in the valid range".to_owned()),
                Err("list.csv:4: column 2 (cpu): the row ends before this column".to_owned()),
            ]
        );
        assert_eq!(
            records.column("gpu").map_err(|error| error.to_string()),
            Err("list.csv:1: no column `gpu`; the columns are: name, cpu".to_owned())
        );
    }

    #[test]
    fn empty_and_missing_files_are_refused() {
        assert_eq!(
            read("name,cpu\n").map_err(|error| error.to_string()).err(),
            Some("list.csv: no rows below the header".to_owned())
        );
        assert!(
            CsvRecords::open(Path::new("/nowhere.csv"))
                .err()
                .is_some_and(|error| error.to_string().contains("/nowhere.csv"))
        );
    }
}
