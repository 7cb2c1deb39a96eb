module chat

go 1.19

require (
	github.com/gorilla/websocket v1.5.3
	switchboard v0.0.0
)

replace switchboard => ../../../clients/go
