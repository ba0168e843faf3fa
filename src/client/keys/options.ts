// The options of the methods for keys.

import { aFlag, aFunction, type OptionTable } from '../../base/option-table.ts';
import type {
  DeleteRangeOptions,
  ImportOptions,
  KeyLeaseOptions,
  ListOptions,
  PutOptions,
  WatchOptions,
} from '../api.ts';
import { aText, callRules, getRules, writeRules } from '../core/arguments.ts';
import { aLeaseId, keyTtls, leaseTtls } from '../protocol/lifetimes.ts';

const boundRules = { prefix: aText, from: aText, before: aText };

export const exportRules: OptionTable<ListOptions> = { ...getRules, ...boundRules, after: aText };
export const listRules: OptionTable<ListOptions & { values?: boolean }> = {
  ...exportRules,
  values: aFlag,
};
export const importRules: OptionTable<ImportOptions> = { ...callRules, onProgress: aFunction };

export const deleteRangeRules: OptionTable<DeleteRangeOptions> = {
  ...callRules,
  ...boundRules,
  all: aFlag,
  onProgress: aFunction,
};

export const watchRules: OptionTable<WatchOptions> = {
  ...callRules,
  prefix: aText,
  from: aText,
  list: aFlag,
};

export const putRules: OptionTable<PutOptions> = {
  ...writeRules,
  ttlMs: keyTtls,
  lease: { ...aLeaseId, isSecret: true },
};

export const leaseRules: OptionTable<KeyLeaseOptions> = { ...callRules, ttlMs: leaseTtls };
