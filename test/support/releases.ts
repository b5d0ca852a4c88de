export interface Release {
  readonly commit: string;
  /** The features that the release does not have yet. */
  readonly lacks?: readonly ('backups' | 'two-phase commit')[];
}

/** Every released commit, from the oldest to the newest. */
export const RELEASES: readonly Release[] = [
  { commit: '0ec4559f1b295487dfecfab7f698000b94bd9f45', lacks: ['backups', 'two-phase commit'] },
  { commit: 'a2368ac2108f9a5f15f5c332e28fa92376c1a902' },
  { commit: '8d1cd89129ee807276ae5f84a8d706ddbf6676f0' },
  { commit: 'd7579123a444a6e50b487fee9b52c95d95f3115f' },
  { commit: 'd29089550c7aa25da89f5b3a5c93c3eaa8b39394' },
  { commit: '8d372db293815a1c1955b6b76cb76876c3772a18' },
  { commit: '463dbff821ffc35409e21f298b6cd4a28a74e2a9' },
];
