// Several nodes on one host, each in a process of its own. `startNodes`, `kommander serve
// --nodes` and the demo share this folder.

export { exitProcess } from '../ports/thread-pool.ts';
export { announceReady, forkNode, inputEnd, type NodeChild, type NodeExit } from './child.ts';
export {
  checkDirectories,
  hostOptionsAt,
  type NodeCount,
  nodeCountMax,
  ownPosition,
  type Position,
  positionsOf,
  positionVariable,
  shiftedEndpoint,
} from './layout.ts';
export { lastingExitCodes, superviseNodes } from './supervisor.ts';
