// Receivers of pushes and calls.

package switchboard

// topicsMax is the maximum number of topics of one push.
const topicsMax = 256

// Receiver says who gets a push or a call. The zero value is invalid.
type Receiver struct {
	kind   string
	name   string
	topics []string
}

// ToUser names all connections of a user, and in a call the only one.
func ToUser(user string) Receiver { return Receiver{kind: "user", name: user} }

// ToConnection names one connection by its ID.
func ToConnection(id string) Receiver { return Receiver{kind: "connection", name: id} }

// ToTopic names the subscribers of a topic.
func ToTopic(topic string) Receiver { return Receiver{kind: "topic", name: topic} }

// ToTopics names the subscribers of 1 to 256 topics. Each gets a push once.
func ToTopics(topics ...string) Receiver { return Receiver{kind: "topics", topics: topics} }

// ToSession names the process of a [Registry] by the ID of its session.
func ToSession(id string) Receiver { return Receiver{kind: "session", name: id} }

// ToAll names every connection.
func ToAll() Receiver { return Receiver{kind: "all"} }

func (r Receiver) check() *Error {
	switch r.kind {
	case "user":
		return checkName(r.kind, r.name, userBytesMax)
	case "connection", "session":
		return checkName(r.kind, r.name, nameBytesMax)
	case "topic":
		return checkName(r.kind, r.name, appTopicBytesMax)
	case "topics":
		if len(r.topics) == 0 || len(r.topics) > topicsMax {
			return errorf(CodeBadRequest, "topics: %d; a push has 1 to %d", len(r.topics), topicsMax)
		}
		return checkNames(r.kind, r.topics, appTopicBytesMax)
	case "all":
		return nil
	}
	return errorf(CodeBadRequest, "receiver: missing")
}

// hasCutoff reports whether a push leaves out the receivers that come after its start.
func (r Receiver) hasCutoff() bool { return r.kind != "user" && r.kind != "connection" }

// path is that of the user, connection, topic or session in the HTTP API.
func (r Receiver) path() string { return "/v1/" + r.kind + "s/" + segment(r.name) }

func (r Receiver) pushPath() string {
	switch r.kind {
	case "topics":
		return "/v1/topics:push"
	case "all":
		return "/v1/broadcast"
	}
	return r.path() + "/push"
}

// receiverFields name the receiver in the body of a push.
type receiverFields struct {
	User       string   `json:"user,omitempty"`
	Users      []string `json:"users,omitempty"`
	Connection string   `json:"connection,omitempty"`
	Topic      string   `json:"topic,omitempty"`
	Topics     []string `json:"topics,omitempty"`
	Session    string   `json:"session,omitempty"`
	All        bool     `json:"all,omitempty"`
}

func (r Receiver) fields() receiverFields {
	switch r.kind {
	case "user":
		return receiverFields{User: r.name}
	case "connection":
		return receiverFields{Connection: r.name}
	case "topic":
		return receiverFields{Topic: r.name}
	case "session":
		return receiverFields{Session: r.name}
	}
	return receiverFields{Topics: r.topics, All: r.kind == "all"}
}
