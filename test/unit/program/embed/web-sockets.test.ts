import { execFileSync } from 'node:child_process';
import { resolve } from 'node:path';
import { expect, it } from 'vitest';

it.each([
  ['auto', 'tries to load', 'loading uWebSockets.js\nmqtt\n'],
  ['ws', 'does not load', 'mqtt\n'],
])('listeners.ws.library: %s serves WebSockets, and %s uWebSockets.js', (library, _, output) => {
  const program = `import { once } from 'node:events';
    import { startBroker } from 'shoalmq';
    import WebSocket from 'ws';
    const broker = await startBroker({ webSocketPort: 0, settings: { 'listeners.ws.library': '${library}' } });
    const socket = new WebSocket('ws://127.0.0.1:' + broker.webSocketPort + '/mqtt', 'mqtt');
    await once(socket, 'open');
    console.log(socket.protocol);
    socket.terminate();
    await broker.close();`;
  const env = {
    ...process.env,
    NODE_OPTIONS: `--require ${resolve('test/support/e2e/uws-stand-in.cjs')}`,
    UWS: 'broken',
  };
  expect(String(execFileSync(process.execPath, ['--input-type=module', '-e', program], { env }))).toBe(
    output,
  );
});
