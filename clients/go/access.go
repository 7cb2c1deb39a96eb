// Logouts and bans.

package switchboard

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"time"
)

// LogoutOptions limit a logout. A zero value selects the default.
type LogoutOptions struct {
	// IssuedBefore is the time before which the refused tokens were issued: now by default.
	IssuedBefore time.Time
	// Until is the time when the last of these tokens has expired: in 400 days by default.
	Until time.Time
}

// Logout is the revocation of the tokens of a user.
type Logout struct {
	User         string    `json:"user"`
	IssuedBefore time.Time `json:"issued_before"`
	Until        time.Time `json:"until"`
	Revision     uint64    `json:"revision"`

	_ namedFields
}

// BanOptions are the terms of a ban. A zero value selects the default.
type BanOptions struct {
	// Until is the end of the ban: never by default.
	Until time.Time
	// Reason is a text for the client.
	Reason string
	// Timeout is the longest wait until the connections are gone: 2 s by default.
	Timeout time.Duration
}

// Ban is the ban of a user.
type Ban struct {
	User string `json:"user"`
	// Until is zero for a ban without an end.
	Until  time.Time `json:"until"`
	Reason string    `json:"reason"`
	// Revision is the one at which the ban was made.
	Revision uint64 `json:"revision"`

	_ namedFields
}

// BanResult is a new ban, with the connections that it has closed.
type BanResult struct {
	Ban
	Disconnected int `json:"disconnected"`
	// Pending has the connections that were not gone in time.
	Pending []string `json:"pending"`

	_ namedFields
}

// Logout invalidates the tokens that a user has got so far, and closes their connections.
func (s *Service) Logout(ctx context.Context, user string, options LogoutOptions) (logout Logout, err error) {
	if failure := ToUser(user).check(); failure != nil {
		return logout, failure
	}

	body := struct {
		IssuedBefore string `json:"issued_before,omitempty"`
		Until        string `json:"until,omitempty"`
	}{timeText(options.IssuedBefore), timeText(options.Until)}
	err = s.change(ctx, request{path: ToUser(user).path() + "/logout", body: mustMarshal(body)}, 0, &logout)
	return logout, err
}

// Ban closes the connections of a user, and refuses new ones. It replaces an earlier ban.
func (s *Service) Ban(ctx context.Context, user string, options BanOptions) (result BanResult, err error) {
	if failure := ToUser(user).check(); failure != nil {
		return result, failure
	}

	body := struct {
		Until     string `json:"until,omitempty"`
		Reason    string `json:"reason,omitempty"`
		TimeoutMs int64  `json:"timeout_ms,omitempty"`
	}{timeText(options.Until), options.Reason, millis(options.Timeout)}
	r := request{method: http.MethodPut, path: "/v1/bans/" + segment(user), body: mustMarshal(body)}
	err = s.change(ctx, r, options.Timeout, &result)
	return result, err
}

// Unban lifts a ban, and reports whether the user was banned.
func (s *Service) Unban(ctx context.Context, user string) (existed bool, err error) {
	if failure := ToUser(user).check(); failure != nil {
		return false, failure
	}
	return s.remove(ctx, "/v1/bans/"+segment(user))
}

// Bans lists all bans in the order of their users. Each page of 1,000 has its own deadline.
func (s *Service) Bans(ctx context.Context) ([]Ban, error) {
	return s.bans(ctx, url.Values{"limit": {itemsPerPage}})
}

// BanOf looks up the ban of a user. found is false if the user is not banned.
func (s *Service) BanOf(ctx context.Context, user string) (ban Ban, found bool, err error) {
	if failure := ToUser(user).check(); failure != nil {
		return Ban{}, false, failure
	}

	bans, err := s.bans(ctx, url.Values{"user": {user}})
	if len(bans) == 0 {
		return Ban{}, false, err
	}
	return bans[0], true, nil
}

func (s *Service) bans(ctx context.Context, parameters url.Values) (all []Ban, _ error) {
	for {
		var page struct {
			Bans       []Ban  `json:"bans"`
			NextCursor string `json:"next_cursor"`
		}
		if err := s.lookUp(ctx, request{path: "/v1/bans" + s.query(parameters)}, &page); err != nil {
			return nil, err
		}

		all = append(all, page.Bans...)
		if page.NextCursor == "" {
			return all, nil
		}
		parameters.Set("cursor", page.NextCursor)
	}
}

// change sends a request that has an effect, and is safe to repeat.
func (s *Service) change(ctx context.Context, r request, wait time.Duration, answer any) error {
	r.changes = true
	body, _, failure := s.cluster.repeat(ctx, r, s.cluster.deadline, wait)
	if failure != nil {
		return failure
	}

	if json.Unmarshal(body, answer) != nil {
		return errForeign(true)
	}
	return nil
}

// remove deletes an object, and reports whether it existed.
func (s *Service) remove(ctx context.Context, path string) (bool, error) {
	r := request{method: http.MethodDelete, path: path, changes: true}
	_, _, failure := s.cluster.repeat(ctx, r, s.cluster.deadline, 0)
	// An unknown route or app, and a proxy, answer 404 without `applied`.
	if failure == nil || (failure.Code == "not_found" && failure.refusal.Error.Applied == "no") {
		return failure == nil, nil
	}
	return false, failure
}

// timeText returns a time in RFC 3339, and nothing for the zero value.
func timeText(moment time.Time) string {
	if moment.IsZero() {
		return ""
	}
	return moment.UTC().Format(time.RFC3339Nano)
}
