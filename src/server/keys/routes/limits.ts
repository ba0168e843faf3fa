// Bounds of the routes of the key-value store. Each is reached by a test.

import { lineBytesMax } from '../../../client/protocol/text-lines.ts';
import { answeredEntries } from '../store/requests.ts';

/** Keys in one listing, at most. */
export const listedKeysMax: number = answeredEntries.countMax;
/** Keys in one listing when the request does not say. */
export const listedKeysDefault = 100;
/** Bytes of the JSON of a transaction. Its keys and values must also fit into one entry. */
export const transactionBytesMax = 4_194_304;
/** Bytes of the body of an import, which is held in memory as a whole. */
export const importBytesMax: number = lineBytesMax;
