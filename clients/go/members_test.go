// Member rules: the duties of a registry, and the lists and events that a service reads.

package switchboard

import (
	"context"
	"fmt"
	"testing"
	"time"
)

// hasUsers waits for a complete list with these users.
func (s *scene) hasUsers(topic string, users ...string) (list TopicUsers) {
	s.Helper()
	s.eventually("the list of "+topic+" is complete", func() bool {
		list = must(s.service.TopicUsers(s.ctx, topic))
		return list.Complete
	})
	s.equal(list.Users, users)
	return list
}

func TestMembersFollowRulesAndTheLimit(t *testing.T) {
	s := begin(t)
	const limit = 1010
	gateway, _ := s.ownCluster(s.TempDir(), fmt.Sprint("--memberships-max=", limit))
	s.apis = []string{"http://" + gateway.API}
	s.service = s.serviceAt(s.apis...)
	on := s.server(RegistrySettings{})

	const room = `room:"/%<é>`
	first := s.connect(on, RegisterOptions{}, room, "news")
	_, err := s.service.TopicUsers(s.ctx, room)
	s.fails(err, "conflict", "rule")

	rule := MemberRule{Name: "rooms", Topics: []string{"room:*"}}
	s.equal(must(s.service.SetMemberRule(s.ctx, rule)).Grace, 1500*time.Millisecond)
	rule.Grace = NoGrace
	s.equal(must(s.service.SetMemberRule(s.ctx, rule)), rule)
	s.equal(must(s.service.MemberRules(s.ctx)), []MemberRule{rule})
	list := s.hasUsers(room, first.user)
	s.equal(must(s.service.RuleTopics(s.ctx, "rooms")).Topics, []string{room})
	s.equal(must(s.service.UserTopics(s.ctx, first.user)).Topics,
		[]UserTopic{{Topic: "news", Connections: 1}, {Topic: room, Connections: 1, Member: true}})

	// Only the last socket of a user leaves.
	types := []EventType{EventMemberJoined, EventMemberLeft, EventTopicOccupied, EventTopicVacated}
	watch := must(s.service.Watch(s.ctx, WatchOptions{After: fmt.Sprint(list.Revision), Types: types, Topic: room}))
	second := newSocket(first.user)
	s.register(on, second, second, RegisterOptions{}, room, "room:other")
	first.Leave(room)
	s.settled(on)
	s.hasUsers(room, first.user)
	second.Unregister()
	left := must(watch.Next(s.ctx))
	s.equal([]any{left.Type, left.Topic, left.User}, []any{EventMemberLeft, room, first.user})
	s.equal(must(watch.Next(s.ctx)).Type, EventTopicVacated)

	watch = must(s.service.Watch(s.ctx, WatchOptions{Types: types[:1], Topic: "room:*"}))
	s.ok(first.Join(s.ctx, room))
	s.equal(must(watch.Next(s.ctx)).Topic, room)

	// A late rule finds one member too many, and more than fill a page.
	var users []string
	var joins []*PendingJoin
	for number := 0; number < limit; number++ {
		user := fmt.Sprintf("u%04d", number)
		users = append(users, user)
		joins = append(joins, must(on.Register(user, first, RegisterOptions{})).StartJoin("hall"))
	}
	for _, join := range joins {
		s.ok(join.Wait(s.ctx))
	}
	must(s.service.SetMemberRule(s.ctx, MemberRule{Name: "hall", Topics: []string{"hall"}}))
	s.logs(on, "incomplete")
	s.equal(must(s.service.TopicUsers(s.ctx, "hall")).Unknown, []string{on.Name()})
	s.fails(first.Join(s.ctx, "room:full"), "too_large", "--memberships-max")

	s.equal(must(s.service.DeleteMemberRule(s.ctx, "rooms")), true)
	s.hasUsers("hall", users...)
}

// TestMemberOperations takes the batches of a registry that has no stream.
func TestMemberOperations(t *testing.T) {
	s := &scene{T: t, ctx: context.Background()}
	r := s.server(RegistrySettings{Settings: patient(s.refusingAPI())})
	// The registry looks for no carrier in this phase.
	r.phase = phaseRunning

	locked := func(action func()) {
		r.mu.Lock()
		defer r.mu.Unlock()
		action()
	}
	adopt := func(version uint64, patterns ...string) {
		locked(func() { r.noteMemberRules(memberRulesNotice{version, patterns}) })
	}
	var refusal *apiError
	sends := func(want ...string) {
		t.Helper()
		var got []string
		locked(func() {
			r.advanceMembers()
			var results []operationResult
			for _, op := range r.nextRequest().Ops {
				result := operationResult{Granted: 1}
				if op.member != nil {
					result.Error = refusal
				}
				if op.Version != nil {
					op.Op = fmt.Sprint("report ", *op.Version)
				}
				got = append(got, op.Op)
				results = append(results, result)
			}
			r.settleBatch(results, map[*Registration]struct{}{})
			r.wakeAll()
		})
		s.equal(got, want)
	}

	// A join waits for announced rules, and then for its membership.
	alice := must(r.Register("alice", newSocket("alice"), RegisterOptions{}))
	join := alice.StartJoin("room:7")
	adopt(5)
	sends("register", "join")
	s.equal(isClosed(join.done), false)
	adopt(5, "room:*")
	sends("join_member", "report 5")
	s.equal(isClosed(join.done), true)

	// A new session reports after the grants and their memberships.
	locked(func() { r.restart("") })
	adopt(5, "room:*")
	sends("join", "register")
	sends("join_member")
	sends("report 5")

	// At the limit, an active subscription stays, and a new one fails.
	alice.StartJoin("hall")
	sends("join")
	refusal = &apiError{Code: "too_large", Message: "limit"}
	adopt(6, "*")
	sends("join_member")
	sends("report 0")
	join = alice.StartJoin("lobby")
	sends("join", "join_member")
	s.fails(join.err, "too_large", "limit")
	sends("leave")

	refusal = nil
	locked(func() { r.members.retries = 1 })
	sends("join_member")
	sends("report 6")

	adopt(4, "earlier")
	sends()
	adopt(7, []string{}...)
	sends("leave_member", "leave_member", "report 7")
	s.equal(len(r.members.byKey), 0)
}

func TestPatterns(t *testing.T) {
	for _, c := range []struct{ pattern, match, mismatch string }{
		{"room", "room", "rooms"},
		{"room:*", "room:", "Room:7"},
		{"ab*ba", "abba", "aba"},
		{"*a*a", "\u2028a😀a", "a"},
		{`a\*`, "a*", "ab"},
		{`a\\*`, `a\b`, "a*"},
		{`\a.\`, `\a.\`, `\ab\`},
	} {
		if p := parsePattern(c.pattern); !p.matches(c.match) || p.matches(c.mismatch) {
			t.Errorf("%+v", c)
		}
	}
}
