/**
 * The migrations of the proxy's objects in a database, in the order in which they run. They precede the installation,
 * in its transaction, whenever another program has installed last. Each must therefore be repeatable, and must work in
 * a database that has none of the objects.
 */
export const POSTGRES_MIGRATIONS: readonly string[] = [
  '001-interleaved-sequences.sql',
  '002-functions-of-0.1.sql',
  '003-own-password.sql',
  '004-functions-of-0.9.sql',
  '005-functions-of-0.10.sql',
];

/** The sequences of proxies before SINCE_0_11, and their conversion. */
export const SEQUENCE_BLOCKS: readonly string[] = [
  'sequence-blocks/blocks.sql',
  'sequence-blocks/bounds.sql',
  'sequence-blocks/moves.sql',
  'sequence-blocks/renewal.sql',
  'sequence-blocks/suspension.sql',
  'sequence-blocks/order.sql',
  'sequence-blocks/conversion.sql',
];

export const POSTGRES_MIGRATIONS_FOLDER = new URL('./', import.meta.url);
