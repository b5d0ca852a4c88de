import { describe } from 'vitest';
import { leaseCases } from '../support/lease-cases.ts';
import { useDatabase } from '../support/fixture.ts';

describe('the write lease, with workers', () => {
  const cluster = useDatabase();

  leaseCases(() => cluster);
});
