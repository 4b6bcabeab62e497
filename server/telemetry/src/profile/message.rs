//! Builds symbolized profiles in pprof's `profile.proto` format.

use std::collections::HashMap;
use std::time::SystemTime;

use prost::Message;

/// A recorded stack with its value, which is CPU time or a number of bytes.
pub struct Stack {
    /// Addresses of instructions, innermost first.
    pub addresses: Vec<usize>,
    pub value: i64,
}

/// pprof's `Profile` message. Strings are stored as indices into `string_table`.
#[derive(Clone, PartialEq, Message)]
pub struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    sample: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    mapping: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
    #[prost(int64, tag = "9")]
    time_nanos: i64,
    #[prost(int64, tag = "10")]
    pub duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    pub period: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct ValueType {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(int64, tag = "2")]
    unit: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    value: Vec<i64>,
}

/// Memory mapping of the binary. Its flags tell pprof that the profile is already symbolized.
#[derive(Clone, Copy, PartialEq, Message)]
struct Mapping {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "3")]
    memory_limit: u64,
    #[prost(int64, tag = "5")]
    filename: i64,
    #[prost(bool, tag = "7")]
    has_functions: bool,
    #[prost(bool, tag = "8")]
    has_filenames: bool,
    #[prost(bool, tag = "9")]
    has_line_numbers: bool,
    #[prost(bool, tag = "10")]
    has_inline_frames: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    mapping_id: u64,
    #[prost(uint64, tag = "3")]
    address: u64,
    /// Functions at this address, innermost first. Inlining can put several functions at one address.
    #[prost(message, repeated, tag = "4")]
    line: Vec<Line>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
    #[prost(int64, tag = "2")]
    line: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    name: i64,
    #[prost(int64, tag = "3")]
    system_name: i64,
    #[prost(int64, tag = "4")]
    filename: i64,
}

const MAPPING_ID: u64 = 1;

/// Builds a pprof profile from stacks, and resolves their addresses to function names. The first call takes seconds.
///
/// `kind` and `unit` describe the sample values. `keep_frame` filters by function and file name. If inlining has put
/// several functions at one address, they are dropped from the innermost outwards until one is accepted.
pub fn profile(stacks: Vec<Stack>, (kind, unit): (&str, &str), keep_frame: fn(&str, &str) -> bool) -> Profile {
    let mut tables = SymbolTables::new(keep_frame);
    // pprof requires the string table to start with the empty string.
    tables.intern("");
    let value_type = ValueType { kind: tables.intern(kind), unit: tables.intern(unit) };
    let binary = std::env::current_exe().unwrap_or_default();
    let filename = tables.intern(&binary.to_string_lossy());
    let sample = stacks.into_iter().map(|stack| Sample {
        location_id: stack.addresses.into_iter().filter_map(|address| tables.location(address)).collect(),
        value: vec![stack.value],
    });
    let sample = sample.collect();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Profile {
        sample_type: vec![value_type],
        sample,
        mapping: vec![Mapping {
            id: MAPPING_ID,
            memory_limit: u64::MAX,
            filename,
            has_functions: true,
            has_filenames: true,
            has_line_numbers: true,
            has_inline_frames: true,
        }],
        location: tables.locations,
        function: tables.functions,
        string_table: tables.strings,
        time_nanos: super::nanos(now),
        period_type: Some(value_type),
        ..Profile::default()
    }
}

/// Deduplicated string, function and location tables of a profile.
struct SymbolTables {
    keep_frame: fn(&str, &str) -> bool,
    strings: Vec<String>,
    functions: Vec<Function>,
    locations: Vec<Location>,
    string_ids: HashMap<String, i64>,
    function_ids: HashMap<i64, u64>,
    /// `None` if all functions at the address are left out.
    location_ids: HashMap<usize, Option<u64>>,
}

impl SymbolTables {
    fn new(keep_frame: fn(&str, &str) -> bool) -> Self {
        Self {
            keep_frame,
            strings: Vec::new(),
            functions: Vec::new(),
            locations: Vec::new(),
            string_ids: HashMap::new(),
            function_ids: HashMap::new(),
            location_ids: HashMap::new(),
        }
    }

    fn intern(&mut self, text: &str) -> i64 {
        if let Some(index) = self.string_ids.get(text) {
            return *index;
        }
        let index = self.strings.len() as i64;
        self.strings.push(text.to_owned());
        self.string_ids.insert(text.to_owned(), index);
        index
    }

    fn location(&mut self, address: usize) -> Option<u64> {
        if let Some(id) = self.location_ids.get(&address) {
            return *id;
        }
        let mut line = Vec::new();
        let mut is_left_out = false;
        backtrace::resolve(address as *mut _, |symbol| {
            let Some(name) = symbol.name() else { return };
            let name = format!("{name:#}");
            let file = symbol.filename().map(|file| file.to_string_lossy().into_owned()).unwrap_or_default();
            if line.is_empty() && !(self.keep_frame)(&name, &file) {
                is_left_out = true;
                return;
            }
            let function_id = self.function(&name, &file);
            line.push(Line { function_id, line: symbol.lineno().map_or(0, i64::from) });
        });
        // An address without any function name stays in the profile.
        let keep_frame = !(line.is_empty() && is_left_out);
        let id = keep_frame.then_some(self.locations.len() as u64 + 1);
        self.locations.extend(id.map(|id| Location { id, mapping_id: MAPPING_ID, address: address as u64, line }));
        self.location_ids.insert(address, id);
        id
    }

    fn function(&mut self, name: &str, file: &str) -> u64 {
        let (name, filename) = (self.intern(name), self.intern(file));
        let next = self.functions.len() as u64 + 1;
        let id = *self.function_ids.entry(name).or_insert(next);
        if id == next {
            self.functions.push(Function { id, name, system_name: name, filename });
        }
        id
    }
}
