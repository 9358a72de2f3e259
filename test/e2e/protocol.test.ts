/** Runs the protocol suites on one broker with a single mqtt thread. Select one suite with `-t`, for example `-t retained`. */
import { describeSuites, useBroker } from './broker.js';
import { TRANSPORTS } from './client/wire.js';
import { protocolSuites } from './protocol/suites.js';
import { usualShape } from './shapes.js';

describeSuites(useBroker({ transports: TRANSPORTS, shape: usualShape(2) }), protocolSuites('one'));
