import { describe } from 'vitest';
import { useBroker } from './broker.js';
import { webSocketSuite } from './protocol/websocket-suite.js';

const WITHOUT_NATIVE = new URL('no-native-websockets.cjs', import.meta.url).pathname;

// protocol.test.ts runs the same suite with uWebSockets.js.
describe('WebSocket through the package ws, where uWebSockets.js cannot be loaded', () => {
  webSocketSuite(
    useBroker({ transports: ['tcp', 'ws', 'wss'], env: { NODE_OPTIONS: `--require ${WITHOUT_NATIVE}` } }),
  );
});
