// What a page is: what it reads from the node, and how it shows that. `pages/routes.ts` makes a
// page for each address, and only the visible page reads from the node.

import type { ClusterOverview } from '../index.ts';

export const sections = ['services', 'workflows', 'queues', 'partitions', 'backup'] as const;
export type Section = (typeof sections)[number];

export interface Page<Answer = unknown> {
  /** The title of the browser's tab. */
  readonly title: string;
  /** The page shows data of the application, which a read-only token may not read. */
  readonly needsFullAccess?: boolean;
  /** The least time between two readings, if not the usual one. */
  readonly pauseMs?: number;
  /** Absent if the overview of the cluster has all that the page shows. */
  read?(signal: AbortSignal, cluster: ClusterOverview): Promise<Answer>;
  /** @param answer undefined until the first reading has succeeded */
  view(answer: Answer | undefined, cluster: ClusterOverview): unknown;
}

/** The data that the visible page has fetched. */
export interface PageData {
  readonly answer?: unknown;
  /** Wall time of `answer`. */
  readonly answeredMs?: number;
  /** Why the last reading has failed. */
  readonly error?: string;
  /** `answer` is for earlier parameters of this page, and is shown until the new answer comes. */
  readonly isOutdated?: boolean;
}
