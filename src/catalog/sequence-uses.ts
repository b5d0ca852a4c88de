import type { SequenceUse } from '../ports/schema.ts';

/**
 * Parses the positions that the probe has found (catalog/sql/sequences/keys.sql). Each follows a comma, and has the
 * sequence's OID, its filenode, the sign of its increment, and its last_value if is_called is set. After setval(), it
 * always has last_value, followed by is_called.
 */
export const readSequenceUses = (text: string): SequenceUse[] =>
  text
    .split(',')
    .slice(1)
    .flatMap((entry) => {
      const fields = entry.split(' ');
      if (fields.length < 4) return [];
      const [oid, file, direction, last] = fields;
      const position = 2n * BigInt(direction) * BigInt(last) + (fields.at(4) === 'f' ? 0n : 1n);
      return { oid: Number(oid), file: Number(file), position: String(position), wasSet: fields.length > 4 };
    });
