// The part of the public node that `src/node` makes by itself. `src/whole-node` adds the rest.

import type { EventMethods } from './api/events.ts';
import type { ChangesById } from './api/map.ts';
import type { OwnNode } from './api/node.ts';
import type { Route } from './api/routing.ts';

/** The methods that `src/node-services` adds. */
export type ServiceMethodName = 'service' | 'partition' | 'partitionOf' | keyof EventMethods;

/** The methods to which it adds forms that take a machine, in their forms that take none. */
export interface PlainMethods extends ChangesById {
  readonly route: (key: string | Uint8Array) => Route;
}

/** A node without the methods of services and backups. */
export type RaftNode = Omit<OwnNode, ServiceMethodName | keyof PlainMethods | 'backup'> &
  PlainMethods;
