module bench/load/peers/native/quorate

go 1.26.0

require (
	github.com/fxamacker/cbor/v2 v2.10.0 // indirect
	golang.org/x/sys v0.49.0 // indirect
	google.golang.org/grpc v1.83.2 // indirect
	google.golang.org/protobuf v1.36.11 // indirect
)

require (
	github.com/x448/float16 v0.8.4 // indirect
	golang.org/x/net v0.61.0 // indirect
	golang.org/x/text v0.43.0 // indirect
	google.golang.org/genproto/googleapis/rpc v0.0.0-20260803160001-6ac0973c030d // indirect
)

require quorate v0.0.0

replace quorate => ../../../../../router/languages/go
