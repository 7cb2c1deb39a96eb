// Events of a watch.

package switchboard

import (
	"encoding/json"
	"fmt"
	"time"
)

// EventType is the kind of a [WatchEvent]. A later release of the cluster may have more kinds.
type EventType string

// Values of [EventType].
const (
	EventUserOnline       EventType = "user.online"
	EventUserOffline      EventType = "user.offline"
	EventConnectionOpened EventType = "connection.opened"
	EventConnectionClosed EventType = "connection.closed"
	EventMetaChanged      EventType = "meta.changed"
	EventGatewayUp        EventType = "gateway.up"
	EventGatewayDown      EventType = "gateway.down"
	EventGatewayDraining  EventType = "gateway.draining"
	EventGatewayUndrained EventType = "gateway.undrained"
	EventTopicJoined      EventType = "topic.joined"
	EventTopicLeft        EventType = "topic.left"

	// A watch has the events of a [MemberRule] only if WatchOptions.Types names them.
	EventMemberJoined  EventType = "member.joined"
	EventMemberLeft    EventType = "member.left"
	EventTopicOccupied EventType = "topic.occupied"
	EventTopicVacated  EventType = "topic.vacated"

	// EventInboxUnconfirmed reports messages that no client has confirmed in time. A watch has it
	// only if WatchOptions.Types names it.
	EventInboxUnconfirmed EventType = "inbox.unconfirmed"

	// EventCompacted is a gap: the changes up to OldestRevision are no longer retained, so read the
	// current state. It passes every filter.
	EventCompacted EventType = "compacted"

	// eventProgress only advances the mark.
	eventProgress EventType = "progress"
)

// WatchEvent is a change in the directory, or a gap. Its type determines which fields it has. The
// events in a request to a webhook have the same JSON form.
type WatchEvent struct {
	Type EventType `json:"type"`
	// Mark is the position after this event, for WatchOptions.After.
	Mark     string `json:"mark"`
	Revision uint64 `json:"revision"`
	// N is the position in the revision.
	N  uint64    `json:"n"`
	At time.Time `json:"at"`

	User        string          `json:"user,omitempty"`
	Connection  string          `json:"connection,omitempty"`
	Gateway     string          `json:"gateway,omitempty"`
	Epoch       uint64          `json:"epoch,omitempty"`
	Granted     uint64          `json:"granted,omitempty"`
	Device      string          `json:"device,omitempty"`
	Reason      string          `json:"reason,omitempty"`
	Topic       string          `json:"topic,omitempty"`
	Meta        json.RawMessage `json:"meta,omitempty"`
	MetaVersion uint64          `json:"meta_version,omitempty"`
	// Cause is closed, crashed, cut_off or key_revoked, in the EventGatewayDown of a server.
	Cause string `json:"cause,omitempty"`
	// Position is that of the newest overdue message, in EventInboxUnconfirmed.
	Position string `json:"position,omitempty"`
	// Count is the number of unconfirmed messages up to Position.
	Count int `json:"count,omitempty"`

	OldestRevision uint64 `json:"oldest_revision,omitempty"`

	_ namedFields
}

// parseEvent returns false for a line that was cut off, or is not from Switchboard.
func parseEvent(line []byte) (event WatchEvent, ok bool) {
	if json.Unmarshal(line, &event) != nil || event.Type == "" {
		return event, false
	}

	// Only a watch with a grace period gets marks from the cluster.
	if event.Mark == "" && event.Type == eventProgress {
		event.Mark = fmt.Sprint(event.Revision)
	} else if event.Mark == "" {
		event.Mark = fmt.Sprintf("%d.%d", event.Revision, event.N)
	}
	return event, true
}

func gapUpTo(oldestRevision uint64) WatchEvent {
	return WatchEvent{Type: EventCompacted, Mark: fmt.Sprint(oldestRevision), OldestRevision: oldestRevision}
}
