/** The WebSocket libraries that the tests cover. With `SHOALMQ_REQUIRE_UWS=1`, which CI sets, they fail without uWebSockets.js. */
import { chooseWebSockets, type WebSocketLibrary } from '../../../../../../src/broker/transport/io/ws/ws.js';
import { SKIP_NOTICE } from '../../../../requirements.js';

const { library, reason = 'uWebSockets.js is not installed' } = chooseWebSockets();

export const HAS_UWS = library !== 'ws';
export const WEB_SOCKET_LIBRARIES: readonly WebSocketLibrary[] = HAS_UWS ? ['uWebSockets.js', 'ws'] : ['ws'];

if (!HAS_UWS && process.env.SHOALMQ_REQUIRE_UWS === '1') throw new Error(reason);
if (!HAS_UWS) console.warn(`${SKIP_NOTICE}: ${reason} (.ci/test-uws runs its tests)`);
