module callers

go 1.26.0

require (
	github.com/redis/go-redis/v9 v9.24.0
	switchboard v0.0.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/gorilla/websocket v1.5.3 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/sys v0.50.0 // indirect
)

replace switchboard => ../../../../../clients/go
