import type { SignatureSecrets } from '../../src/catalog/signature.ts';

/** Returns the secrets of a cluster whose secret has never changed. */
export const onlySecret = (secret: string): SignatureSecrets => ({
  signing: secret,
  accepted: [secret],
  known: [secret],
  forUndecided: () => [secret],
  retiredAt: () => undefined,
});
