// How the library's own parts get from a public node to its `Life`.

import { must } from '../../base/assert.ts';
import type { KommanderNode, OwnNode } from './api/node.ts';
import type { Life } from './life.ts';

export function lifeOf(node: KommanderNode): Life {
  return must((node as OwnNode)._life, 'every node of the library has a life');
}
