package main

import (
	"context"
	"log/slog"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/gateway/declare"
	nodeserver "github.com/fanfold/fanfold/internal/server"
)

// readStartFile reads the file of --apply. It returns nil if there is nothing to apply. A wrong file stops only a node
// that has no data yet.
func (a *app) readStartFile(ctx context.Context, path, dataDir string, logger *slog.Logger) (wanted *declared.Wanted, err error) {
	if path != "" {
		wanted, err = a.readDeclared(ctx, path)
	}
	if err != nil && exists(dataDir, "fanfold.json") {
		logger.Error(nodeserver.NotApplied, "error", err)
		err = nil
	}
	return wanted, err
}

// finishCheck ends serve --check, after the settings have passed. file is that of --apply.
func (a *app) finishCheck(ctx context.Context, s settings, file string) error {
	effective, err := configs.EffectiveBroker(configs.BrokerConfig{Static: s.static})
	if err != nil {
		return err
	}
	if err := nodeserver.Check(&effective); err != nil {
		return usagef("%v", err)
	}
	if file != "" {
		wanted, err := a.readDeclared(ctx, file)
		if err != nil {
			return err
		}
		if err := declare.CheckFile(ctx, wanted, &effective); err != nil {
			return fileError(file, err)
		}
	}
	return a.say("The settings are valid.")
}
