import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import type { PeerCertificate } from 'node:tls';
import { fatal } from '../frontend/startup.ts';

/**
 * Whether SCRAM channel binding works through the proxy. SCRAM binds to a hash of the server's certificate
 * (tls-server-end-point, RFC 5929), not to the connection. So it works if the proxy presents the same certificate as
 * PostgreSQL.
 */
export function bindingPasses(client: Socket, server: Socket): boolean {
  if (!(client instanceof TLSSocket && server instanceof TLSSocket)) return false;
  const shown = (client.getCertificate() as Partial<PeerCertificate> | null)?.fingerprint256;
  return shown !== undefined && shown === server.getPeerX509Certificate()?.fingerprint256;
}

/**
 * Whether a SASLInitialResponse has the flag "y": the client supports channel binding, and believes that the server
 * does not. A server that has offered binding treats this as a downgrade attack. The client signs the flag, so the
 * proxy cannot change it.
 */
export const wantedBinding = (message: Buffer): boolean =>
  /^SCRAM-SHA-256\0.{4}y,/s.test(message.toString('latin1', 5, 32));

export const BINDING_FAILS = fatal('28000', 'SCRAM channel binding cannot pass through pg-multimaster', {
  detail:
    'The proxy connects to PostgreSQL with TLS (postgres.session_ssl), but has presented a different certificate ' +
    'to this client.',
  hint: "Give listen.tls PostgreSQL's own certificate and key, or connect with channel_binding=disable.",
});
