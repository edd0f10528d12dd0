//! Runs `examples/search`, which has real MCP servers and the model all-MiniLM-L6-v2.

use rollcall_tests::{Missing, Port, python_command, python_tool, rollcall, run_program, skip, workspace};

#[tokio::test]
async fn real_model_finds_tools_that_share_no_word_with_the_task() {
    if !python_tool("search", "python").is_some_and(|python| python.with_file_name("../has-model").exists()) {
        return skip("examples/search", Missing::Tool("all-MiniLM-L6-v2"));
    }
    let port = Port::reserve();
    let mut command = python_command(&workspace().join("examples/search/run"));
    command.env("ROLLCALL_BIN", rollcall().get_program()).env("SEARCH_PORT", port.number().to_string());
    let output = run_program(command).await;
    let searches: Vec<&str> = output.split("$ rollcall discover").skip(1).collect();
    let tools = ["refund_invoice", "free_disk_space", "weekday", "refund_invoice"];
    assert_eq!(searches.len(), tools.len(), "{output}");
    for (search, tool) in searches.iter().zip(tools) {
        assert!(search.contains(tool), "{tool}: {output}");
    }
    assert!(searches[3].contains("the embeddings endpoint"), "the last search says why it went by words: {output}");
}
