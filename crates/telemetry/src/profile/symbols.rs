//! Function names of this program, read from its executable when a profile needs them.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

/// Sizes and types of the 64-bit ELF format.
const SECTION_BYTES: usize = 64;
const SYMBOL_BYTES: usize = 24;
const SYMBOL_TABLE: u32 = 2;
const FUNCTION: u8 = 2;
const FIXED_ADDRESSES: u16 = 2;

/// Mapped code segment of the program.
#[derive(Clone, Debug, Default)]
pub struct Mapping {
    /// First address.
    pub start: u64,
    /// Address after the last one.
    pub end: u64,
    /// Offset of the first address in the file.
    pub offset: u64,
    /// Path of the file.
    pub file: String,
}

struct Function {
    start: u64,
    end: u64,
    /// Position of the function name in `names`.
    name: usize,
}

/// Symbol table of the program. It is empty if the symbols were stripped; profiles then contain only addresses.
#[derive(Default)]
pub struct Symbols {
    /// Mapped code segment.
    pub mapping: Mapping,
    /// Offset between addresses in memory and in the file.
    base: u64,
    functions: Vec<Function>,
    names: Vec<u8>,
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at + N)?.try_into().ok()
}

fn half(bytes: &[u8], at: usize) -> Option<u16> {
    number(bytes, at).map(u16::from_le_bytes)
}

fn word(bytes: &[u8], at: usize) -> Option<u32> {
    number(bytes, at).map(u32::from_le_bytes)
}

fn long(bytes: &[u8], at: usize) -> Option<u64> {
    number(bytes, at).map(u64::from_le_bytes)
}

fn read(file: &File, offset: u64, len: u64) -> Option<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(len).ok()?];
    file.read_exact_at(&mut bytes, offset).ok()?;
    Some(bytes)
}

/// Returns the contents of a section.
fn section(file: &File, header: &[u8]) -> Option<Vec<u8>> {
    read(file, long(header, 24)?, long(header, 32)?)
}

/// Returns the address of the program's first byte, and its mapped code segment.
fn mapped() -> Option<(u64, Mapping)> {
    let file = std::fs::read_link("/proc/self/exe").ok()?.display().to_string();
    let maps = std::fs::read_to_string("/proc/self/maps").ok()?;
    let own = maps.lines().filter(|line| line.ends_with(&file)).filter_map(|line| {
        let mut words = line.split_whitespace();
        let (start, end) = words.next()?.split_once('-')?;
        let (acl_resolver, offset) = (words.next()?, words.next()?);
        let hex = |text| u64::from_str_radix(text, 16).ok();
        Some((hex(start)?, hex(end)?, hex(offset)?, acl_resolver.contains('x')))
    });
    let own: Vec<_> = own.collect();
    let (start, end, offset, _) = *own.iter().find(|(.., is_code)| *is_code)?;
    Some((own.first()?.0, Mapping { start, end, offset, file }))
}

impl Symbols {
    /// Reads the symbols of the running program.
    #[must_use]
    pub fn of_this_program() -> Self {
        let (first, mapping) = mapped().unwrap_or_default();
        let mut symbols =
            File::open("/proc/self/exe").ok().and_then(|file| Self::read(&file, first)).unwrap_or_default();
        symbols.mapping = mapping;
        symbols
    }

    fn read(file: &File, first: u64) -> Option<Self> {
        let head = read(file, 0, 64)?;
        let base = if half(&head, 16)? == FIXED_ADDRESSES { 0 } else { first };
        let sections = read(file, long(&head, 40)?, u64::from(half(&head, 60)?) * SECTION_BYTES as u64)?;
        let sections: Vec<&[u8]> = sections.chunks_exact(SECTION_BYTES).collect();
        let table = sections.iter().find(|header| word(header, 4) == Some(SYMBOL_TABLE))?;
        let names = section(file, sections.get(word(table, 40)? as usize)?)?;
        let function = |symbol: &[u8]| {
            let (start, size) = (long(symbol, 8)?, long(symbol, 16)?);
            let is_function = symbol[4] & 0xf == FUNCTION && start != 0;
            is_function.then_some(Function { start, end: start + size.max(1), name: word(symbol, 0)? as usize })
        };
        let mut functions: Vec<Function> =
            section(file, table)?.chunks_exact(SYMBOL_BYTES).filter_map(function).collect();
        functions.sort_by_key(|function| function.start);
        Some(Self { mapping: Mapping::default(), base, functions, names })
    }

    /// Returns whether there are no symbols.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.functions.is_empty()
    }

    /// Returns the name of the function at an address.
    #[must_use]
    pub fn name(&self, address: u64) -> Option<String> {
        self.mangled(address).map(|name| format!("{:#}", rustc_demangle::demangle(&name)))
    }

    /// Returns the mangled name of the function at an address.
    #[must_use]
    pub fn mangled(&self, address: u64) -> Option<String> {
        let address = address.checked_sub(self.base)?;
        let after = self.functions.partition_point(|function| function.start <= address);
        let function = self.functions[..after].last().filter(|function| address < function.end)?;
        let name = self.names.get(function.name..)?.split(|byte| *byte == 0).next()?;
        Some(String::from_utf8_lossy(name).into_owned())
    }
}
