import { readCredentials, UnusableFile } from '../runtime/tls-files.ts';
import type { CredentialFiles } from '../runtime/tls-files.ts';
import type { SettingProblem } from './rules.ts';
import type { Config, FileConfig, NodeConfig } from './schema.ts';

type PeerTls = NonNullable<Config['peerTls']>;

/** Returns the name that a node's certificate must contain. */
export const certificateName = ({ peer, certificateName }: NodeConfig): string => certificateName ?? peer.host;

/** Returns the `peer_tls` files, each paired with the name of its setting for error messages. */
export function peerTlsFiles({ caFile, certFile, keyFile }: PeerTls): CredentialFiles {
  return {
    ca: { setting: 'peer_tls.ca_file', path: caFile },
    cert: { setting: 'peer_tls.cert_file', path: certFile },
    key: { setting: 'peer_tls.key_file', path: keyFile },
  };
}

/** Makes the paths under `peer_tls` absolute, and validates the certificates and the key. */
export function resolvePeerTls(
  tls: NonNullable<FileConfig['peer_tls']>,
  at: (path: string) => string,
  complain: (complaint: SettingProblem) => void,
): NonNullable<FileConfig['peer_tls']> {
  const absolute = { ...tls, ca_file: at(tls.ca_file), cert_file: at(tls.cert_file), key_file: at(tls.key_file) };
  const { ca_file: caFile, cert_file: certFile, key_file: keyFile, mode } = absolute;
  validateFiles(peerTlsFiles({ mode, caFile, certFile, keyFile }), complain);
  return absolute;
}

export function adminTlsFiles({ certFile, keyFile }: NonNullable<Config['admin']['tls']>): CredentialFiles {
  return {
    cert: { setting: 'admin.tls.cert_file', path: certFile },
    key: { setting: 'admin.tls.key_file', path: keyFile },
  };
}

/** Makes the paths under `admin.tls` absolute, and validates the certificate and the key. */
export function resolveAdmin(
  admin: FileConfig['admin'],
  at: (path: string) => string,
  complain: (complaint: SettingProblem) => void,
): FileConfig['admin'] {
  if (admin.tls === undefined) return admin;
  const [certFile, keyFile] = [at(admin.tls.cert_file), at(admin.tls.key_file)];
  validateFiles(adminTlsFiles({ certFile, keyFile }), complain);
  return { ...admin, tls: { cert_file: certFile, key_file: keyFile } };
}

/** Reports a problem unless the CA file contains a certificate. Returns `path`. */
export function validateCaFile(setting: string, path: string, complain: (complaint: SettingProblem) => void): string {
  validateFiles({ ca: { setting, path } }, complain);
  return path;
}

/** Tries to load the files, and reports an unusable file as a problem of the setting that names it. */
function validateFiles(files: CredentialFiles, complain: (complaint: SettingProblem) => void): void {
  try {
    readCredentials(files);
  } catch (error) {
    if (!(error instanceof UnusableFile)) throw error;
    complain({ path: error.setting.split('.'), message: error.reason });
  }
}
