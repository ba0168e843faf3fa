// Next.js calls this when its server starts. A member of a cluster must not wait for a request.

export async function register() {
  if (process.env.NEXT_RUNTIME === 'nodejs') await (await import('./lib/node.ts')).node.open();
}
