// go-kit with Consul's API. The manual gives connect, stayRegistered and followWeb.
package main

import (
	"context"

	"clients/kit"
	"clients/program"
)

func main() {
	client := program.Must(connect())
	if program.Role() == "caller" {
		kit.ServeCaller(followWeb(client, kit.Logger))
	}
	program.ServeReplica(func(stopping context.Context) error {
		return stayRegistered(stopping, client, program.Host, program.Port(), kit.Logger)
	})
}
