// An MCP server by the official SDK for Go, with sessions. It knows nothing of Rollcall.
package main

import (
	"context"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/modelcontextprotocol/go-sdk/mcp"
)

type word struct {
	Word string `json:"word"`
}

func translate(context.Context, *mcp.CallToolRequest, word) (*mcp.CallToolResult, word, error) {
	return nil, word{Word: "bonjour"}, nil
}

func slow(context.Context, *mcp.CallToolRequest, word) (*mcp.CallToolResult, word, error) {
	log.Print("the call has begun")
	time.Sleep(time.Minute)
	return nil, word{Word: "finished"}, nil
}

func main() {
	server := mcp.NewServer(&mcp.Implementation{Name: "dictionary", Title: "Dictionary", Version: "1.2.0"}, nil)
	mcp.AddTool(server, &mcp.Tool{Name: "translate", Description: "Translates a word into French."}, translate)
	mcp.AddTool(server, &mcp.Tool{Name: "slow", Description: "Takes a minute."}, slow)
	http.Handle("/mcp", mcp.NewStreamableHTTPHandler(func(*http.Request) *mcp.Server { return server }, nil))
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Args[1], nil))
}
