// An OpenID Connect provider on loopback for the tests of `muster login`. It prints its URL and
// ends with its standard input. Anybody can sign in: ann+ops+shop is ann@example.org in the groups
// ops and shop. With an argument, the client is the console, with that redirect URI.
import { once } from 'node:events';
import { createServer } from 'node:http';
import Provider from 'oidc-provider';

const server = createServer().listen(0, '127.0.0.1');
await once(server, 'listening');
const issuer = `http://127.0.0.1:${server.address().port}`;

server.on('request', new Provider(issuer, {
  clients: [{
    client_id: 'muster',
    application_type: process.argv[2] ? 'web' : 'native',
    token_endpoint_auth_method: 'none',
    redirect_uris: [process.argv[2] ?? 'http://127.0.0.1/callback'],
    grant_types: ['authorization_code', 'refresh_token', 'urn:ietf:params:oauth:grant-type:device_code'],
  }],
  features: { deviceFlow: { enabled: true }, revocation: { enabled: true } },
  pkce: { required: () => true },
  rotateRefreshToken: true,
  claims: { email: ['email', 'email_verified'], groups: ['groups'] },
  conformIdTokenClaims: false,
  // So short that muster renews it for each call.
  ttl: { IdToken: 29 },
  findAccount(_, sub) {
    const [name, ...groups] = sub.split('+');
    return { accountId: sub, claims: () => ({ sub, email: `${name}@example.org`, email_verified: true, groups }) };
  },
}).callback());

console.log(`issuer ${issuer}`);
process.stdin.on('end', () => process.exit()).resume();
