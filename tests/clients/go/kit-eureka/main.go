// go-kit with Eureka's API, by fargo. The manual gives connect, stayRegistered and followWeb.
package main

import (
	"context"

	"clients/kit"
	"clients/program"
)

func main() {
	connection := connect()
	if program.Role() == "caller" {
		kit.ServeCaller(followWeb(connection, kit.Logger))
	}
	program.ServeReplica(func(stopping context.Context) error {
		stayRegistered(stopping, connection, program.Host, program.Port(), kit.Logger)
		return nil
	})
}
