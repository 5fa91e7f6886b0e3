package plugin

import "github.com/musterhq/muster/internal/codeconfig"

// passTokenClaims has jwt-auth show a program the payload of the token that it has verified.
func (o *Output) passTokenClaims(*codeconfig.Program) {}
