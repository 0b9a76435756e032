// Asks an outdated state machine without and with the upgrade, for tests/cluster/state_machines/test_machine_upgrades.py.
package main

import (
	"context"
	"errors"
	"fmt"

	"quorate"
)

func main() {
	ctx := context.Background()
	client, err := quorate.Config{}.Connect(ctx, "")
	if err != nil {
		panic(err)
	}
	defer client.Close()
	purse := quorate.MachineOf[string, int](client, "purse", quorate.WithKind("Purse:2"))
	if _, err := purse.Ask(ctx, "amount", nil); errors.Is(err, quorate.ErrUpgradeNeeded) {
		fmt.Println("refused")
	}
	amount, err := purse.Ask(ctx, "amount", nil, quorate.WithAutoUpgrade())
	if err != nil {
		panic(err)
	}
	fmt.Println(amount)
}
