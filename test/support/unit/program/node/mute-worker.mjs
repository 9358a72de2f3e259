// A task that says it is ready if it is told to, and never ends; threads/threads.test.ts drives it.
export default async ({ port, isReady }) => {
  port.on('message', () => undefined);
  if (isReady) port.postMessage({ kind: 'ready' });
  await new Promise(() => undefined);
};
