// The options that only `createClient` and its calls have. A bundler keeps every table of a file
// that it uses, so these stand apart from those of a web page's client (`arguments.ts`).

import { aFlag, type OptionTable } from '../../base/option-table.ts';
import type { WriteOptions } from '../api.ts';
import { type ClientSettings, sharedOptionTable, transactionRules } from './arguments.ts';

export const clientOptionTable: OptionTable<ClientSettings> = {
  ...sharedOptionTable,
  owner: {
    expected: '1 to 256 characters',
    accepts: (value) => typeof value === 'string' && /^.{1,256}$/s.test(value),
  },
  batch: { ...aFlag, deriveDefault: ({ fetch }) => fetch === undefined },
};

export const writeRules: OptionTable<WriteOptions> = {
  ...transactionRules,
  ifIndex: { min: 0, max: Number.MAX_SAFE_INTEGER - 1 },
};
