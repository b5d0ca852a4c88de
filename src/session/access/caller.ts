import type { Applicant } from './rules.ts';

/** A client before the access check. */
export interface Caller extends Pick<Applicant, 'user' | 'database' | 'physical'> {
  /** Undefined for a Unix-domain socket. */
  readonly address: string | undefined;
  /** By TLS, which ends at the proxy. */
  readonly encrypted: boolean;
  /** The common name of the client's certificate, if that comes from an authority in `listen.tls.ca_file`. */
  readonly certifiedName?: string | undefined;
}
