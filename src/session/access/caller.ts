import type { Applicant } from './rules.ts';

/** A connecting client, as the access check sees it. */
export interface Caller extends Pick<Applicant, 'user' | 'database' | 'physical'> {
  /** The client's IP address, or undefined for a Unix-domain socket. */
  readonly address: string | undefined;
  /** Whether the client's connection to the proxy uses TLS. */
  readonly encrypted: boolean;
  /** The common name in the client's certificate, if an authority in `listen.tls.ca_file` has issued it. */
  readonly certifiedName?: string | undefined;
}
