# Builds the load generator and the floor server into build/. Needs gcc, and OpenSSL 3 with its headers (libssl-dev).
CC = gcc
CFLAGS = -std=gnu23 -D_GNU_SOURCE -O2 -g -Wall -Wextra -Werror -MMD -MP
LDLIBS = -lssl -lcrypto -pthread
BUILD = build

SHARED = buffer.c mqtt.c base.c tls.c
LOAD = load.c options.c report.c histogram.c process.c websocket.c client.c loop.c fleet.c flow.c \
       publisher.c topics.c churn.c stagger.c peak.c traffic.c connect.c idle.c subscribe.c retained.c
FLOOR = floor.c

objects = $(patsubst %.c,$(BUILD)/%.o,$(1))

all: $(BUILD)/load $(BUILD)/floor

$(BUILD)/load: $(call objects,$(SHARED) $(LOAD))
	$(CC) $(CFLAGS) -o $@ $^ $(LDLIBS)

$(BUILD)/floor: $(call objects,$(SHARED) $(FLOOR))
	$(CC) $(CFLAGS) -o $@ $^ $(LDLIBS)

$(BUILD)/%.o: %.c | $(BUILD)
	$(CC) $(CFLAGS) -c -o $@ $<

$(BUILD):
	mkdir -p $@

clean:
	rm -rf $(BUILD)

.PHONY: all clean
-include $(wildcard $(BUILD)/*.d)
