// What the port of a node and the HTTP API of the server share: listening, TLS files that may
// change, and HTTP routes with their bodies, limits and answers. Nothing here knows Raft or a
// cluster. Other folders import only this file.

export type { TlsFiles } from '../ports/tls-files.ts';
export { catchListenerErrors, reportHandlerError } from './failing-handlers.ts';
export {
  type AnswerHeaders,
  endsConnection,
  errorAnswer,
  type HttpAnswer,
  headersOf,
  jsonAnswer,
  type WholeAnswer,
} from './http/answers.ts';
export { localNames } from './http/local-names.ts';
export {
  falsePrecondition,
  type Preconditions,
  parsePreconditions,
  type Representation,
} from './http/preconditions.ts';
export { proxyHeadersIn, signOfProxy } from './http/proxies.ts';
export {
  bodyTooLarge,
  checkJsonFits,
  closesBeforeBody,
  type HeldBodies,
  type HttpRequest,
  type HttpResponse,
  hangUp,
  hangUpUnless,
  hasBody,
  jsonOf,
  jsonTextIn,
  type RequestHead,
  wholeBody,
} from './http/request-body.ts';
export {
  parseChoice,
  parseInteger,
  parseQuery,
  parseTarget,
  percentDecoded,
} from './http/request-target.ts';
export {
  type BoundedRoute,
  type CarriedRequest,
  type RequestLimits,
  type RouteContext,
  RouteServer,
} from './http/route-server.ts';
export { openRouter, type Router, type RouteTable } from './http/router.ts';
export { listenAt } from './listen-at.ts';
export { belongsTo } from './tls/certificate-owner.ts';
export { certificatesIn, loadTlsContents, type WatchedFiles } from './tls/contents.ts';
export { openTlsMaterial, type TlsMaterial } from './tls/material.ts';
export { signerPath } from './tls/signers.ts';
export { checkDirectory, readWrittenBytes, readWrittenText } from './written-file.ts';
