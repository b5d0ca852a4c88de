import { LINK_TLS, ownCertificateProblem } from '../../cluster/links/link-tls.ts';
import type { Config } from '../../config/schema.ts';
import { certificateName, peerTlsFiles } from '../../config/tls.ts';
import { readCredentials } from '../../runtime/tls-files.ts';
import { failed, ok, warning } from './result.ts';
import type { CheckResult } from './result.ts';

const DAY = 86_400_000;
/** The check warns this many days before the certificate expires. */
const EXPIRY_WARNING_DAYS = 30;

/** Checks that the other nodes will accept this node's certificate. */
export async function checkPeerTls({ peerTls, node, nodes }: Config): Promise<CheckResult[]> {
  const title = 'peer_tls';
  const self = nodes.find(({ id }) => id === node);
  if (self === undefined) return [];
  if (peerTls === undefined) {
    if (nodes.length === 1) return [];
    return [ok(title, 'not set: connections between the nodes are encrypted with a key from cluster.secret')];
  }
  const credentials = readCredentials(peerTlsFiles(peerTls), LINK_TLS);
  const name = certificateName(self);
  const problem = await ownCertificateProblem(credentials, node, name);
  const fix = `Put a certificate for "${name}" into ${peerTls.certFile}, from an authority in ${peerTls.caFile}.`;
  if (problem !== undefined) return [(peerTls.mode === 'require' ? failed : warning)(title, problem, fix)];
  const end = new Date(credentials.own?.validTo ?? 0);
  const lastDay = end.toISOString().slice(0, 10);
  const found = `${peerTls.mode}; ${peerTls.certFile} names "${name}" and is valid to ${lastDay}`;
  return [end.getTime() - Date.now() < EXPIRY_WARNING_DAYS * DAY ? warning(title, found, fix) : ok(title, found)];
}
