// The page of the partitions, with a panel for the partition that the address names.

import { html } from 'lit-html';
import type { Explanation } from '../../index.ts';
import type { Query } from '../address.ts';
import type { Page } from '../page.ts';
import { partitionsView } from '../partitions.ts';
import { ask } from '../requests.ts';
import { whyDialog } from '../why.ts';

export function partitionsPage({ partition, key, machine }: Query): Page<Explanation> {
  const about = partition ? { partition } : key && { key, ...(machine && { machine }) };
  return {
    title: partition ? `Partition ${partition}` : 'Partitions',
    ...(about && { read: (signal) => ask(`explain?${new URLSearchParams(about)}`, { signal }) }),
    view: (explanation, cluster) => html`${partitionsView(cluster)}${whyDialog(explanation)}`,
  };
}
