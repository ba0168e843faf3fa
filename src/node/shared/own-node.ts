// Reaches two things that the library needs to close a node, and that its public type leaves out.

import { must } from '../../base/assert.ts';
import type { KommanderNode, OwnNode } from './api/node.ts';
import type { Life } from './life.ts';

/** As `OwnNode._lacksQuorum`, for all partitions. */
export function isCutOff(node: KommanderNode): boolean {
  return (node as OwnNode)._lacksQuorum?.() === true;
}

export function lifeOf(node: KommanderNode): Life {
  return must((node as OwnNode)._life, 'every node of the library has a life');
}
