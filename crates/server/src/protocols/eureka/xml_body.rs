//! Reads a body in XML as the JSON that means the same, so that both have one set of rules.

use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};
use serde_json::{Map, Value};

use crate::http::{Failure, LEVELS_MAX};

/// The elements of an instance that are objects even if they are empty.
const OBJECTS: [&str; 3] = ["dataCenterInfo", "leaseInfo", METADATA];

const METADATA: &str = "metadata";

#[derive(Debug, thiserror::Error)]
enum XmlError {
    #[error(transparent)]
    Syntax(#[from] quick_xml::Error),
    #[error("it has a DOCTYPE, whose entities the node does not expand")]
    DocType,
    #[error("it has more than {LEVELS_MAX} levels")]
    TooDeep,
    #[error("it must be one complete element")]
    NotOneElement,
}

/// An element whose end the reader has not reached.
#[derive(Default)]
struct Element {
    name: String,
    members: Map<String, Value>,
    text: String,
}

impl Element {
    /// Only the attribute of ports counts. The others name Java classes and namespaces.
    fn open(start: &BytesStart<'_>) -> Result<Self, quick_xml::Error> {
        let mut members = Map::new();
        if let Some(enabled) = start.try_get_attribute("enabled")? {
            members.insert("@enabled".to_owned(), enabled.normalized_value(XmlVersion::Implicit1_0)?.into());
        }
        Ok(Self { name: start.local_name().into_inner().to_owned(), members, text: String::new() })
    }

    fn add(&mut self, Self { name, mut members, text }: Self) {
        let is_object = self.name.is_empty() || OBJECTS.contains(&name.as_str());
        let value = match text.trim() {
            // Values of users keep their spaces.
            _ if self.name == METADATA && members.is_empty() => text.as_str().into(),
            "" if is_object || !members.is_empty() => members.into(),
            text if members.is_empty() => text.into(),
            text => {
                members.insert("$".to_owned(), text.into());
                members.into()
            }
        };
        self.members.insert(name, value);
    }
}

/// Returns an object whose only member is the outermost element.
pub(super) fn parse_xml(body: &[u8]) -> Result<Value, Failure> {
    let fault =
        |at: u64, reason: String| Failure::fault("", format!("the body is not valid XML at byte {at}: {reason}"));
    let text = str::from_utf8(body).map_err(|error| fault(error.valid_up_to() as u64, "it is not UTF-8".into()))?;
    let mut reader = Reader::from_str(text);
    reader.config_mut().expand_empty_elements = true;
    read(&mut reader).map_err(|error| {
        // The parser's own message names only the kind of fault.
        let reason = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
        fault(reader.buffer_position(), reason)
    })
}

fn read(reader: &mut Reader<&[u8]>) -> Result<Value, XmlError> {
    let (mut parents, mut current) = (Vec::new(), Element::default());
    loop {
        match reader.read_event()? {
            Event::Start(_) if parents.len() == LEVELS_MAX => return Err(XmlError::TooDeep),
            Event::Start(_) if parents.is_empty() && !current.members.is_empty() => {
                return Err(XmlError::NotOneElement);
            }
            Event::Start(start) => parents.push(std::mem::replace(&mut current, Element::open(&start)?)),
            Event::End(_) => {
                let child = std::mem::replace(&mut current, parents.pop().ok_or(XmlError::NotOneElement)?);
                current.add(child);
            }
            Event::Text(text) => current.text.push_str(&text.xml10_content()),
            Event::CData(text) => current.text.push_str(&text.xml10_content()),
            Event::GeneralRef(name) => {
                let reference = format!("&{};", &*name);
                current.text.push_str(&unescape(&reference).map_err(quick_xml::Error::from)?);
            }
            Event::DocType(_) => return Err(XmlError::DocType),
            Event::Eof if parents.is_empty() && current.text.trim().is_empty() => return Ok(current.members.into()),
            Event::Eof => return Err(XmlError::NotOneElement),
            Event::Empty(_) | Event::Comment(_) | Event::Decl(_) | Event::PI(_) => {}
        }
    }
}
