/** What the parts of the storage contract have in common. */

import type { EngineOptions } from '../../../storage/recover.ts';
import type { Storage } from '../../../storage/storage.ts';
import type { Test } from '../../support/exact-tap.ts';

/** One data directory: opened, closed and opened again within a test. */
export interface Home {
  open(options?: Partial<EngineOptions>): Promise<Storage>;
  /** Creates another empty data directory. */
  another(): Home;
}

export type Check = (what: string, body: (t: Test, home: Home) => Promise<void>) => void;
