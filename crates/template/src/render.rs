//! Renders the templates with the instances that they query.

use std::sync::{Arc, Mutex, MutexGuard};

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Rest, Value, ValueOrKwargs};
use minijinja::{AutoEscape, Environment, ErrorKind, UndefinedBehavior};
use rollcall_client::{Filters, with_sources};

use crate::error::Error;
use crate::functions::{self, Misuse};
use crate::limits::{self, DEPTH_MAX, Output, TEMPLATE_BYTES_MAX};
use crate::options::TemplateFile;

/// Each query is a watch. The limit protects the nodes from a template that queries every service by itself.
const QUERIES_MAX: usize = 256;

/// The function that queries the registry. Unlike the others, it differs between renderings.
const SERVICES: &str = "services";

/// The parsed templates, in the order of the files.
#[derive(Debug)]
pub(crate) struct Templates {
    environment: Environment<'static>,
    names: Vec<String>,
    /// The size of all templates together.
    bytes: usize,
}

/// The result of one rendering.
#[derive(Debug)]
pub(crate) struct Rendering {
    /// All queries that the templates made, each once.
    pub(crate) queries: Vec<Filters>,
    /// The new texts, in the order of the files. None if a query had no data yet.
    pub(crate) texts: Option<Vec<String>>,
}

/// What is known about a query.
#[derive(Clone, Debug)]
pub(crate) enum Found {
    /// A list of instances, and the steps that templates may take for it.
    Instances { list: Value, steps: u64 },
    /// A node refused the query, for this reason.
    Refused(String),
}

impl Found {
    pub(crate) fn instances(list: Value) -> Self {
        Self::Instances { steps: limits::steps_of_query(&list), list }
    }
}

/// The data of one rendering, and the queries that it has made so far.
#[derive(Debug)]
struct Lookup {
    known: Vec<(Filters, Found)>,
    queries: Mutex<Vec<Filters>>,
}

impl Templates {
    /// Reads and parses the templates.
    pub(crate) fn load(files: &[TemplateFile]) -> Result<Self, Error> {
        let syntax =
            SyntaxConfig::builder().trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true).build();
        let mut environment = Environment::new();
        environment.set_syntax(syntax.expect("the delimiters are the usual ones"));
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        environment.set_auto_escape_callback(|_| AutoEscape::None);
        // Without it, an error does not name the undefined expression.
        environment.set_debug(true);
        environment.add_function("env", functions::env);
        environment.add_filter("word", functions::word);
        environment.add_filter("unique_word", functions::unique_word);
        let mut names = Vec::new();
        let mut bytes = 0;
        for TemplateFile { source: path, .. } in files {
            let text = rollcall_text_file::read_within(path, TEMPLATE_BYTES_MAX)
                .map_err(|source| Error::ReadTemplate { path: path.clone(), source })?;
            let name = path.display().to_string();
            // A failed copy leaves such a file, and a proxy would lose its whole configuration.
            if text.trim().is_empty() {
                return Err(Error::Template { fault: format!("{name}: the template is empty"), is_permanent: true });
            }
            if let Some(line) = limits::line_too_deep(&text, environment.syntax().clone()) {
                let fault = format!(
                    "{name}:{line}: an expression or a chain of `elif` is longer than the limit of {DEPTH_MAX} parts"
                );
                return Err(Error::Template { fault, is_permanent: true });
            }
            bytes += text.len();
            environment
                .add_template_owned(name.clone(), text)
                .map_err(|error| Error::Template { fault: describe(&error), is_permanent: true })?;
            names.push(name);
        }
        Ok(Self { environment, names, bytes })
    }

    /// Renders all templates. While a query has no data, only permanent errors count: others may be due to that.
    pub(crate) fn render(&mut self, known: Vec<(Filters, Found)>) -> Result<Rendering, Error> {
        let steps = known.iter().map(|(_, found)| match found {
            Found::Instances { steps, .. } => *steps,
            Found::Refused(_) => 0,
        });
        self.environment.set_fuel(Some(limits::steps_for(self.bytes, steps.sum())));
        let lookup = Arc::new(Lookup { known, queries: Mutex::default() });
        let asked = Arc::clone(&lookup);
        let services =
            Value::from_function(move |arguments: Rest<ValueOrKwargs>| asked.services(&arguments.into_values()));
        let context = Value::from_pairs([(SERVICES, services)]);
        // All of them, so that one rendering finds as many queries as possible.
        let rendered: Vec<_> = self.names.iter().map(|name| self.render_one(name, &context, &lookup)).collect();

        let queries = std::mem::take(&mut *lookup.queries());
        let is_complete = queries.iter().all(|query| lookup.find(query).is_some());
        let counts = |error: &Error| is_complete || matches!(error, Error::Template { is_permanent: true, .. });
        let mut texts = Vec::new();
        for text in rendered {
            match text {
                Ok(text) => texts.push(text),
                Err(error) if counts(&error) => return Err(error),
                Err(_) => {}
            }
        }
        Ok(Rendering { queries, texts: is_complete.then_some(texts) })
    }

    fn render_one(&self, name: &str, context: &Value, lookup: &Lookup) -> Result<String, Error> {
        let template = self.environment.get_template(name).expect("all names are those of parsed templates");
        let mut output = Output::default();
        let rendered = template.render_captured_to(context.clone(), &mut output).map(drop);
        rendered.map(|()| output.into_text()).map_err(|error| {
            let fault = match error.kind() {
                ErrorKind::OutOfFuel => format!(
                    "{name}: the template takes more than its limit of {} steps; look for loops within loops",
                    self.environment.fuel().unwrap_or_default()
                ),
                ErrorKind::WriteFailure => {
                    format!("{name}: {}", std::error::Error::source(&error).unwrap_or(&error))
                }
                _ => describe(&error),
            };
            let is_permanent = match (Misuse::find(&error), error.kind()) {
                (Some(Misuse::TooFewInstances { .. }), _) => return Error::TooFewInstances { fault },
                (Some(misuse), _) => misuse.is_permanent(),
                (
                    None,
                    ErrorKind::SyntaxError
                    | ErrorKind::TemplateNotFound
                    | ErrorKind::TooManyArguments
                    | ErrorKind::MissingArgument
                    | ErrorKind::UnknownFilter
                    | ErrorKind::UnknownTest
                    | ErrorKind::UnknownFunction
                    | ErrorKind::BadEscape,
                ) => true,
                // An instance may get the missing member later, but the template never gets a missing variable.
                (None, ErrorKind::UndefinedError) => {
                    template.undeclared_variables(false).iter().any(|name| !self.is_global(name))
                }
                (None, ErrorKind::OutOfFuel | ErrorKind::WriteFailure) => lookup.queries().is_empty(),
                _ => false,
            };
            Error::Template { fault, is_permanent }
        })
    }

    fn is_global(&self, name: &str) -> bool {
        name == SERVICES || self.environment.globals().any(|(global, _)| global == name)
    }
}

impl Lookup {
    fn queries(&self) -> MutexGuard<'_, Vec<Filters>> {
        self.queries.lock().expect("no thread panics while it holds this lock")
    }

    fn find(&self, query: &Filters) -> Option<&Found> {
        self.known.iter().find(|(known, _)| known == query).map(|(_, found)| found)
    }

    /// `services(name?, at_least=0, …)`. Returns an empty list while the query has no data.
    fn services(&self, arguments: &[Value]) -> Result<Value, minijinja::Error> {
        let (query, at_least) = functions::parse_query(arguments)?;
        let mut queries = self.queries();
        if !queries.contains(&query) {
            if queries.len() == QUERIES_MAX {
                return Err(Misuse::TooManyQueries { max: QUERIES_MAX }.into());
            }
            queries.push(query.clone());
        }
        match self.find(&query) {
            None => Ok(Value::from(Vec::<Value>::new())),
            Some(Found::Refused(reason)) => Err(Misuse::RefusedQuery { reason: reason.clone() }.into()),
            Some(Found::Instances { list: instances, .. }) => match instances.len().unwrap_or_default() {
                found if found < at_least => Err(Misuse::TooFewInstances { found, at_least }.into()),
                _ => Ok(instances.clone()),
            },
        }
    }
}

/// Puts the place first, as compilers do: `web.conf.j2:3: undefined value: …`.
fn describe(error: &minijinja::Error) -> String {
    let place = match (error.name(), error.line()) {
        (Some(name), Some(line)) => format!("{name}:{line}: "),
        (Some(name), None) => format!("{name}: "),
        _ => String::new(),
    };
    if let Some(misuse) = Misuse::find(error) {
        return format!("{place}{misuse}");
    }
    let detail = error.detail().map(|detail| format!(": {detail}")).unwrap_or_default();
    let source = std::error::Error::source(error).map(|source| format!(": {}", with_sources(source)));
    format!("{place}{}{detail}{}", error.kind(), source.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use rollcall_client::Instance;
    use serde_json::json;

    use super::*;
    use crate::instance;

    fn load(text: &str) -> Result<Templates, Error> {
        let directory = tempfile::tempdir().expect("a directory");
        let source = directory.path().join("t.j2");
        std::fs::write(&source, text).expect("a file");
        let mut templates = Templates::load(&[TemplateFile { source, destination: "t".into() }])?;
        // Messages have the path. A short one is easier to compare.
        templates.environment.add_template_owned("t.j2", text.to_owned()).expect("it was parsed before");
        templates.names = vec!["t.j2".to_owned()];
        Ok(templates)
    }

    fn instances(urls: &[&str]) -> Found {
        let service = |(n, url): (usize, &&str)| {
            json!({
                "id": format!("web-{n}"), "tenant": "default", "name": "web", "type": "service", "tags": ["eu"],
                "url": url, "protocol": "http", "endpoints": [], "visibility": "private", "capabilities": [],
                "consumed_events": [], "produced_events": [], "metadata": {"env": "prod"}, "weight": 3,
                "ttl_ms": 3_000, "reap_after_ms": 0, "status": "active",
                "lease": {"id": 3, "ttl_ms": 3_000, "expires_in_ms": 2_900}, "revision": 3, "created_revision": 3,
                "registered_at": "2026-01-01T00:00:00Z", "heartbeat": "2026-01-01T00:00:00Z",
            })
        };
        let services = urls.iter().enumerate().map(service);
        let services = services.map(|service| serde_json::from_value::<Instance>(service).expect("an instance"));
        Found::instances(services.filter_map(|service| instance::to_value(&service)).collect())
    }

    fn web() -> Filters {
        Filters { names: vec!["web".into()], ..Filters::default() }
    }

    /// Renders a template whose query `services("web")` has these instances.
    fn render(text: &str, urls: &[&str]) -> Result<String, Error> {
        let rendering = load(text)?.render(vec![(web(), instances(urls))])?;
        Ok(rendering.texts.expect("all data is there").remove(0))
    }

    fn fault(text: &str) -> (String, bool) {
        match render(text, &["http://10.0.1.7:8080"]) {
            Err(Error::Template { fault, is_permanent }) => (fault, is_permanent),
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn blocks_on_their_own_lines_leave_no_trace() {
        let template = "upstream web {\n  {% for s in services(\"web\", at_least=1) %}\n  server {{ s.address }} \
                        weight={{ s.weight }};\n  {% endfor %}\n}\n";
        let rendered = render(template, &["http://10.0.1.7:8080", "https://[fd00::7]"]).expect("a text");
        let expected = "upstream web {\n  server 10.0.1.7:8080 weight=3;\n  server [fd00::7]:443 weight=3;\n}\n";
        assert_eq!(rendered, expected);
    }

    #[test]
    fn instances_have_host_port_and_every_member() {
        let members = "{% for s in services('web') %}{{ s.host }} {{ s.port }} {{ s.type }} {{ s.tags[0] }} \
                       {{ s.metadata.env }} {{ s.version }} {{ s.locality.zone }} {{ s.suspect }}\n{% endfor %}";
        let rendered = render(members, &["http://a.b-c_d", "mqtt://[::1]"]).expect("a text");
        let expected = "a.b-c_d 80 service eu prod None None False\n::1 1883 service eu prod None None False\n";
        assert_eq!(rendered, expected);
        for member in ["lease", "heartbeat", "revision", "status_since"] {
            let (fault, _) = fault(&format!("{{{{ services('web')[0].{member} }}}}"));
            assert!(fault.contains("undefined"), "{fault}");
        }
    }

    #[test]
    fn instances_without_a_plain_address_are_left_out() {
        let urls = ["soorma:x", "grpc://10.0.1.7", "grpc://a;b:1", "http://10.0.1.8", "grpc://a%0Ab:1"];
        assert_eq!(
            render("{{ services('web') | map(attribute='host') | join(',') }}", &urls).expect("a text"),
            "10.0.1.8"
        );
    }

    #[test]
    fn text_is_escaped_only_by_word() {
        let template = "{{ '<a;b} c>' }} {{ '<a;b} c-1.x_ü>' | word }} {{ [300, 256] | min }}";
        assert_eq!(render(template, &[]).expect("a text"), "<a;b} c> _a_b__c-1.x___ 256");
    }

    #[test]
    fn queries_are_found_in_one_rendering() {
        let template = "{{ services('web')[0].id }}{% for s in services(tags=['a,b', 'c'], status='error') %}{% endfor %}\
                        {{ services(version='>=1, <2', selector='env in (a,b)', name=['x', 'y']) }}{{ services('web') }}";
        let rendering = load(template).expect("a template").render(Vec::new()).expect("data is missing");
        let expected = [
            web(),
            Filters { tags: vec![r"a\,b".into(), "c".into()], statuses: vec!["error".into()], ..Filters::default() },
            Filters {
                names: vec!["x".into(), "y".into()],
                versions: vec![">=1, <2".into()],
                selectors: vec!["env in (a,b)".into()],
                ..Filters::default()
            },
        ];
        // The first expression fails without data, so the others follow in the next rendering.
        assert_eq!((rendering.queries, rendering.texts), (vec![web()], None));
        let data = vec![(web(), instances(&["http://a"]))];
        let rendering = load(template).expect("a template").render(data).expect("data is missing");
        assert_eq!((rendering.queries, rendering.texts), (expected.to_vec(), None));
    }

    #[test]
    fn errors_name_file_and_line_and_whether_data_can_help() {
        let cases = [
            ("a\n{{ b }}", "t.j2:2: undefined value: `b` is undefined", true),
            ("{{ 1 | c }}", "t.j2:1: unknown filter: ", true),
            ("{{ c() }}", "t.j2:1: unknown function: ", true),
            ("{{ services('web')[0].wieght }}", "t.j2:1: undefined value: ", false),
            ("{{ services('web')[1].id }}", "t.j2:1: undefined value: ", false),
            ("{{ services('web', tag='a') }}", "t.j2:1: too many arguments: unknown keyword argument 'tag'", true),
            ("{{ services('web', name='a') }}", "t.j2:1: too many arguments: ", true),
            ("{{ services(tags=1) }}", "t.j2:1: `tags` must be a string or a list of strings, not number", false),
            ("{{ services(tags=[]) }}", "t.j2:1: `tags` is an empty list", false),
            ("{{ services(services('web')[0].metadata.x) }}", "t.j2:1: `name` must be a string", false),
            ("{{ env('ROLLCALL_NO_SUCH') }}", "t.j2:1: the environment variable `ROLLCALL_NO_SUCH` is not set", true),
        ];
        for (template, expected, is_permanent) in cases {
            let (fault, found) = fault(template);
            assert!(fault.starts_with(expected) && found == is_permanent, "{template}: {found} {fault}");
        }
        let Err(Error::Template { fault, is_permanent: true }) = load("\n{% for %}") else { panic!("it was parsed") };
        assert!(fault.contains("t.j2:2: syntax error: "), "{fault}");
    }

    #[test]
    fn too_few_instances_are_no_fault_of_the_template() {
        let rendered = render("\n{{ services('web', at_least=2) }}", &["http://a", "soorma:b"]);
        let Err(Error::TooFewInstances { fault }) = rendered else { panic!("{rendered:?}") };
        assert_eq!(fault, "t.j2:2: the query has 1 instances, but at_least=2");
    }

    #[test]
    fn refused_query_is_an_error_at_its_line() {
        let known = vec![(web(), Found::Refused("no".to_owned()))];
        let rendered = load("\n{{ services('web') }}").expect("a template").render(known);
        let Err(Error::Template { fault, is_permanent: true }) = rendered else { panic!("{rendered:?}") };
        assert_eq!(fault, "t.j2:2: the registry refuses the query: no");
    }

    #[test]
    fn queries_are_limited() {
        let (fault, is_permanent) = fault("{% for n in range(300) %}{{ services('s' ~ n) }}{% endfor %}");
        assert!(fault.contains("more than 256 queries") && is_permanent, "{fault}");
    }

    #[test]
    fn work_output_and_depth_are_limited() {
        let loops =
            |body: &str| format!("{}{body}{}", "{% for n in range(9999) %}".repeat(3), "{% endfor %}".repeat(3));
        // This uses most of the steps at once, so that the empty loops end soon.
        let long_text = "{% set text = 'x' * 65000000 %}".repeat(2);
        let cases = [
            (long_text + &loops(""), "steps; look for loops within loops"),
            (format!("{{% set text %}}{}{{% endset %}}", loops(&"x".repeat(100_000))), "steps"),
            (loops(&"x".repeat(100_000)), "limit of 100 MiB"),
            (format!("{{{{ {}1 }}}}", "1+".repeat(100_000)), "limit of 1000 parts"),
            (format!("{{{{ {}1 }}}}", "not ".repeat(100_000)), "limit of 1000 parts"),
            (format!("{{{{ {}1{} }}}}", "[".repeat(50), format!("{},1]", "|a".repeat(400)).repeat(50)), "1000 parts"),
            (format!("{{% if 0 %}}{}{{% endif %}}", "{% elif 0 %}".repeat(50_000)), "limit of 1000 parts"),
        ];
        for (template, limit) in cases {
            let (fault, is_permanent) = fault(&template);
            assert!(fault.contains(limit) && is_permanent, "{fault}");
        }
    }

    #[test]
    fn long_lists_many_branches_and_many_instances_are_within_the_limits() {
        let branches = "{% if 0 %}{% elif 0 %}{% endif %}".repeat(2_000);
        let list = format!("{branches}{{{{ [{}] | length }}}}", "[1, 2 + 3], ".repeat(5_000));
        assert_eq!(render(&list, &[]).expect("a text"), "5000");
        // Together, these strings take more steps than a template without instances has.
        let costly = "{% for s in services('web') %}{% set text = 'x' * 250000 %}x{% endfor %}";
        assert_eq!(render(costly, &["http://a"; 600]).expect("a text").len(), 600);
    }

    #[test]
    fn steps_grow_with_the_bytes_of_the_instances_and_of_the_template() {
        // This leaves some 60,000 of the steps that every template has.
        let long_text = "{% set text = 'x' * 65000000 %}".repeat(2);
        let url = format!("http://a/{}", "x".repeat(400_000));
        let as_json = render(&format!("{long_text}{{{{ services('web') | tojson(indent=2) }}}}"), &[&url]);
        assert!(as_json.expect("a text").contains(&url));
        let lines = format!("{long_text}{{% set a = 1 %}}{}", "{{a~a}}\n".repeat(20_000));
        assert_eq!(render(&lines, &[]).expect("a text"), "11\n".repeat(20_000));
    }
}
