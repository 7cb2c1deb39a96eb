// Printed forms of the values that hold a key. Package fmt would show all fields, also unexported
// ones.

package switchboard

import "fmt"

// Format prints the settings without the key, and without the URLs, which can have passwords.
func (s Settings) Format(out fmt.State, _ rune) { fmt.Fprintf(out, "Settings{App: %q}", s.App) }

// Format prints the settings without the secret and the private key.
func (s SignerSettings) Format(out fmt.State, _ rune) {
	fmt.Fprintf(out, "SignerSettings{KeyID: %q, App: %q}", s.KeyID, s.App)
}

// Format prints the name of the process.
func (r *Registry) Format(out fmt.State, _ rune) {
	fmt.Fprintf(out, "Registry{Name: %q}", r.settings.Name)
}

// Format prints the user of the socket.
func (reg *Registration) Format(out fmt.State, _ rune) {
	fmt.Fprintf(out, "Registration{User: %q}", reg.user)
}
