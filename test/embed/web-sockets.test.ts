import { execFileSync } from 'node:child_process';
import { expect, it } from 'vitest';

it('listeners.ws.library: ws serves WebSockets without loading uWebSockets.js', () => {
  const program = `import { once } from 'node:events';
    import { startBroker } from 'shoalmq';
    import WebSocket from 'ws';
    const broker = await startBroker({ webSocketPort: 0, settings: { 'listeners.ws.library': 'ws' } });
    const socket = new WebSocket('ws://127.0.0.1:' + broker.webSocketPort + '/mqtt', 'mqtt');
    await once(socket, 'open');
    console.log(socket.protocol, process.report.getReport().sharedObjects.filter(path => path.includes('uws_')));
    socket.terminate();
    await broker.close();`;
  expect(String(execFileSync(process.execPath, ['--input-type=module', '-e', program]))).toBe('mqtt []\n');
});
