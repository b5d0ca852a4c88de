import { createHash } from 'node:crypto';
import * as z from 'zod';

/** One file of a backup; `sha256` in hexadecimal. */
export interface ManifestFile {
  readonly path: string;
  readonly size: number;
  readonly sha256: string;
}

export type Manifest = readonly ManifestFile[];

const format = z.object({
  Files: z.array(
    z.object({
      Path: z.string().optional(),
      'Encoded-Path': z.string().optional(),
      Size: z.number(),
      'Checksum-Algorithm': z.literal('SHA256'),
      Checksum: z.string(),
    }),
  ),
  'Manifest-Checksum': z.string(),
});

/** The start of the manifest's last line, which is the only line that the manifest's checksum does not cover. */
const LAST_LINE = '"Manifest-Checksum"';

/** Collects the pieces of a backup manifest and parses it ("Backup Manifest Format" in PostgreSQL's manual). */
export function manifestReader(): { push: (data: Buffer) => void; read: () => Manifest } {
  const pieces: Buffer[] = [];
  return {
    push: (data) => void pieces.push(Buffer.from(data)),
    read: () => parseManifest(Buffer.concat(pieces)),
  };
}

/** Parses a manifest. Throws if it is malformed or its checksum does not match. */
function parseManifest(bytes: Buffer): Manifest {
  const at = bytes.lastIndexOf(LAST_LINE);
  if (at === -1) throw new Error('the copy has no manifest');
  const { Files: files, 'Manifest-Checksum': checksum } = format.parse(JSON.parse(bytes.toString('utf8')));
  if (createHash('sha256').update(bytes.subarray(0, at)).digest('hex') !== checksum)
    throw new Error('the manifest of the copy is damaged');
  return files.map((file) => ({
    path: file.Path ?? Buffer.from(file['Encoded-Path'] ?? '', 'hex').toString('utf8'),
    size: file.Size,
    sha256: file.Checksum,
  }));
}
