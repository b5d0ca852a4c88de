import { onTestFinished } from 'vitest';
import { TransactionSpool, type SpoolOptions } from '../../src/replication/decode/spool.ts';

/** Opens a spool that is closed at the end of the test. */
export async function openSpool(options: SpoolOptions): Promise<TransactionSpool> {
  const spool = await TransactionSpool.open(options);
  onTestFinished(() => spool.close());
  return spool;
}
