// Queries of the cluster about the topics of the sockets.

package switchboard

import (
	"sort"
	"strings"
)

// query is the body of a query frame.
type query struct {
	Query       string   `json:"query"`
	Topic       string   `json:"topic"`
	Topics      []string `json:"topics"`
	Prefix      string   `json:"prefix"`
	Connections []string `json:"connections"`
	Limit       int      `json:"limit"`
	After       uint64   `json:"after"`
	Known       *uint64  `json:"known"`
	TimeoutMs   int64    `json:"timeout_ms"`
}

func (q *query) start(r *Registry, from responder) {
	switch q.Query {
	case "counts":
		counts := make([]int, len(q.Topics))
		for index, name := range q.Topics {
			counts[index] = len(r.topics.members(name))
		}
		from.answer(map[string]any{"counts": counts})
	case "members":
		r.watchMembers(q, from)
	case "topics":
		from.answer(r.largestTopics(q))
	case "subscribe":
		r.subscribeForService(q, from)
	case "unsubscribe":
		r.unsubscribeForService(q, from)
	default:
		from.answer(emptyResult)
	}
}

func (s *topicState) members(name string) map[*membership]struct{} {
	if t := s.byName[name]; t != nil {
		return t.members
	}
	return nil
}

func (s *topicState) version(name string) uint64 {
	if len(s.members(name)) == 0 {
		return 0
	}
	return s.byName[name].version
}

// watcher is a query for members that waits for their next change.
type watcher struct {
	query *query
	from  responder
	timer *timer
}

type memberPage struct {
	Members []pagedMember `json:"members"`
	More    bool          `json:"more"`
	Count   int           `json:"count"`
	Version uint64        `json:"version"`
}

type pagedMember struct {
	Serial uint64 `json:"serial"`
	User   string `json:"user"`
	Device string `json:"device,omitempty"`
	Meta   any    `json:"meta,omitempty"`
}

func (p memberPage) shrunk() any {
	if len(p.Members) == 0 {
		return emptyResult
	}
	p.Members = p.Members[:len(p.Members)/2]
	p.More = true
	return p
}

func (r *Registry) watchMembers(q *query, from responder) {
	if q.Known == nil || *q.Known != r.topics.version(q.Topic) {
		from.answer(r.pageOfMembers(q))
		return
	}

	w := &watcher{query: q, from: from}
	w.timer = r.after(fromMillis(q.TimeoutMs), func() { r.answerWatcher(w) })
	from.onCancel(func() { r.dropWatcher(w) })

	if r.topics.watchers[q.Topic] == nil {
		r.topics.watchers[q.Topic] = map[*watcher]struct{}{}
	}
	r.topics.watchers[q.Topic][w] = struct{}{}
}

func (r *Registry) answerWatcher(w *watcher) {
	r.dropWatcher(w)
	w.from.answer(r.pageOfMembers(w.query))
}

func (r *Registry) dropWatcher(w *watcher) {
	w.timer.stop()
	watchers := r.topics.watchers[w.query.Topic]
	delete(watchers, w)
	if len(watchers) == 0 {
		delete(r.topics.watchers, w.query.Topic)
	}
}

func (r *Registry) pageOfMembers(q *query) memberPage {
	all := r.topics.members(q.Topic)
	var later []*Registration
	for m := range all {
		if m.registration.serial > q.After {
			later = append(later, m.registration)
		}
	}
	sort.Slice(later, func(a, b int) bool { return later[a].serial < later[b].serial })

	page := memberPage{
		Members: []pagedMember{}, More: len(later) > q.Limit, Count: len(all), Version: r.topics.version(q.Topic),
	}
	for _, reg := range firstOf(later, q.Limit) {
		page.Members = append(page.Members, pagedMember{reg.serial, reg.user, reg.options.Device, reg.options.Meta})
	}
	return page
}

// topicList has a name and a count for each topic.
type topicList struct {
	Topics [][2]any `json:"topics"`
}

func (l topicList) shrunk() any {
	if len(l.Topics) == 0 {
		return emptyResult
	}
	return topicList{l.Topics[:len(l.Topics)/2]}
}

func (r *Registry) largestTopics(q *query) topicList {
	counts := r.countSubscribers(q.Connections)
	var names []string
	for name, count := range counts {
		if count > 0 && strings.HasPrefix(name, q.Prefix) {
			names = append(names, name)
		}
	}

	sort.Slice(names, func(a, b int) bool {
		first := counts[names[a]]
		second := counts[names[b]]
		return first > second || (first == second && names[a] < names[b])
	})

	list := topicList{[][2]any{}}
	for _, name := range firstOf(names, q.Limit) {
		list.Topics = append(list.Topics, [2]any{name, counts[name]})
	}
	return list
}

// countSubscribers counts these connections for each topic, or with nil all sockets.
func (r *Registry) countSubscribers(connections []string) map[string]int {
	counts := map[string]int{}
	if connections == nil {
		for name, t := range r.topics.byName {
			counts[name] = len(t.members)
		}
	}

	for _, id := range connections {
		if reg := r.find(id); reg != nil {
			for name := range reg.memberships {
				counts[name]++
			}
		}
	}
	return counts
}

func firstOf[T any](items []T, limit int) []T {
	if limit >= 0 && limit < len(items) {
		return items[:limit]
	}
	return items
}
