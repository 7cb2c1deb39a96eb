// Deliveries of a carrier of 0.4.0, which have no kind.

package switchboard

import "strings"

// keyedPrefix starts the ID of a push that its sender may repeat.
const keyedPrefix = "m-k-"

// legacyFields tell the kinds of such deliveries apart.
type legacyFields struct {
	Type   string       `json:"type"`
	Call   *callRequest `json:"call"`
	Missed *struct {
		Connections []string `json:"connections"`
		Topics      []string `json:"topics"`
		All         bool     `json:"all"`
	} `json:"missed"`
}

// addKind converts such a delivery to the form with a kind.
func (d *delivery) addKind() {
	d.Keyed = strings.HasPrefix(d.ID, keyedPrefix)

	switch {
	case d.Call != nil:
		d.Kind = kindCall
		d.ID = d.Call.ID
		d.Connection = d.Call.Connection
		d.Granted = d.Call.Granted
		d.Event = d.Call.Event
		d.Data = d.Call.Data
		d.DataError = d.Call.DataError
		d.TimeoutMs = d.Call.TimeoutMs
	case d.Type == "release":
		d.Kind = kindRelease
	case d.Missed != nil:
		d.Kind = kindMissed
		d.Connections = d.Missed.Connections
		d.Topics = d.Missed.Topics
		d.All = d.Missed.All
	case d.All:
		d.Kind = kindAll
	case d.Topic != "":
		d.Kind = kindTopic
	case len(d.Topics) > 0:
		d.Kind = kindTopics
	case d.Session != "":
		d.Kind = kindSession
	default:
		d.Kind = kindConnections
	}
}
