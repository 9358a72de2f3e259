/** Decodes Sparkplug messages for operators. This file loads the protobuf library. */
import type { SparkplugView } from '../../../common/contract/trace.js';
import { Birth } from '../../../common/sparkplug/birth.js';
import { PayloadDecoder } from '../../../common/sparkplug/decode.js';
import { flatMetrics, PayloadError } from '../../../common/sparkplug/sparkplug.js';

/** The main thread decodes, so it takes less than a sink does. */
const VALUES_MAX = 200_000;
const VIEW_LENGTH_MAX = 128 * 1024;

export function viewOf(base64: string, birth?: Birth): SparkplugView {
  try {
    const { timestamp, seq, metrics: all } = decoderOf(base64).decode(birth);
    const flat = flatMetrics(all);
    let left = VIEW_LENGTH_MAX;
    const metrics = flat.filter(metric => {
      const { length } = JSON.stringify(metric);
      if (length > left) return false;
      left -= length;
      return true;
    });
    return { timestamp, seq, metrics, omitted: flat.length - metrics.length || undefined };
  } catch (error) {
    if (error instanceof PayloadError) return { metrics: [], error: error.message };
    throw error;
  }
}

/** A birth that cannot be decoded defines nothing. */
export function birthOf(base64: string): Birth {
  try {
    return Birth.of(decoderOf(base64).decode().metrics);
  } catch (error) {
    if (error instanceof PayloadError) return new Birth([]);
    throw error;
  }
}

function decoderOf(base64: string): PayloadDecoder {
  return new PayloadDecoder(Buffer.from(base64, 'base64'), VALUES_MAX);
}
