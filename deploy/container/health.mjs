// The health check of the image: prints the answer of /readyz, and exits with 0 if the node is ready, otherwise with 1.
// It reads KOMMANDER_HTTP and KOMMANDER_HTTP_SECURITY, and loads nothing of Kommander, because it runs every few seconds.

import http from 'node:http';
import https from 'node:https';
import process from 'node:process';

const { KOMMANDER_HTTP: listen = '', KOMMANDER_HTTP_SECURITY: security } = process.env;
const scheme = security === undefined ? 'http' : 'https';
const address = listen.replace(/^0\.0\.0\.0:/, '127.0.0.1:').replace('[::]', '[::1]');
const url = `${scheme}://${address}/readyz`;
const { get } = { http, https }[scheme];

// The certificate need not name this address, and the request carries no credentials.
get(url, { rejectUnauthorized: false, signal: AbortSignal.timeout(4_000) }, (response) => {
  process.exitCode = response.statusCode === 200 ? 0 : 1;
  response.pipe(process.stdout);
}).on('error', (error) => {
  process.exitCode = 1;
  process.stdout.write(`${url}: ${error.message}\n`);
});
