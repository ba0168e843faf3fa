// Copies the partitions of which the node that makes a backup has no replica.

import type { Topic } from '../peer-calls/calling.ts';

export const backupTopics: readonly Topic<unknown, unknown>[] = [];
