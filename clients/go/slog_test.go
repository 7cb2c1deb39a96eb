//go:build go1.21

// The log of a registry in log/slog.

package switchboard

import (
	"log/slog"
	"testing"
)

func TestSlogGetsLevelsAndAttributes(t *testing.T) {
	s := begin(t)
	way := s.relayTo(s.apis[0])
	way.cut()
	lines := &logBuffer{}
	on := s.server(RegistrySettings{Settings: patient(way.url), Logger: slog.New(slog.NewTextHandler(lines, nil))})
	structured := server{on.Registry, lines}

	on.Start()
	s.logs(structured, `level=WARN msg="switchboard: no gateway`)
	way.mend()
	s.logs(structured, `level=INFO msg="switchboard: recovered`)
	s.logs(structured, "registry="+on.Name()+" session="+on.Session())
	s.equal(on.log.String(), "")
}
