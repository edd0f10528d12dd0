//! MCP servers with as many tools as real ones have.

use rand::rngs::SmallRng;
use serde_json::{Map, json};

use super::population::words;

#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub(super) struct LargeAgents {
    /// Number of services that are MCP servers with 40 tools in 41 KB
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(super) medium_agents: u16,
    /// Number of services that are MCP servers with 2 MB of tools, of which a node keeps about 500 KB
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(super) large_agents: u16,
    /// Number of instances of each medium or large agent. They are part of --instances
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(2..))]
    pub(super) replicas: u16,
}

#[derive(Clone, Copy)]
pub(super) struct Size {
    tools: usize,
    tool_bytes_max: usize,
}

const MEDIUM: Size = Size { tools: 40, tool_bytes_max: 1_070 };
const LARGE: Size = Size { tools: 200, tool_bytes_max: 10_000 };

impl LargeAgents {
    /// The size of each service.
    pub(super) fn sizes(self) -> Vec<Size> {
        [[MEDIUM].repeat(self.medium_agents.into()), [LARGE].repeat(self.large_agents.into())].concat()
    }

    pub(super) fn instances(self) -> usize {
        self.sizes().len() * usize::from(self.replicas)
    }
}

impl Size {
    /// A JSON array with the JSON text of each tool, as `POST /api/sources` takes it.
    pub(super) fn tools(self, random: &mut SmallRng) -> String {
        json!((0..self.tools).map(|number| self.tool(number, random)).collect::<Vec<_>>()).to_string()
    }

    fn tool(self, number: usize, random: &mut SmallRng) -> String {
        let mut tool = json!({
            "name": format!("{}_{number}", words(1, random)), "description": words(20, random),
            "inputSchema": {"type": "object", "properties": {}},
        });
        let mut properties = Map::new();
        let mut bytes = tool.to_string().len();
        loop {
            let name = format!("{}_{}", words(1, random), properties.len());
            let property = json!({"type": "string", "description": words(4, random)});
            bytes += format!(r#""{name}":{property},"#).len();
            if bytes > self.tool_bytes_max {
                break;
            }
            properties.insert(name, property);
        }
        tool["inputSchema"]["properties"] = properties.into();
        tool.to_string()
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn tools_have_the_sizes_that_the_help_states() {
        for (size, expected_bytes) in [(MEDIUM, 40_500..42_000), (LARGE, 1_950_000..2_050_000)] {
            let tools: Vec<String> = serde_json::from_str(&size.tools(&mut SmallRng::seed_from_u64(1))).unwrap();
            let bytes = tools.concat().len();
            assert!(expected_bytes.contains(&bytes), "{bytes}");
        }
    }
}
