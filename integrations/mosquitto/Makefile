# Builds the plugin with an installed spanlog, and the headers of Mosquitto 2.1.
.PHONY: install

OUT ?= .
PREFIX ?= /usr/local
CFLAGS ?= -O2 -g
PACKAGES = spanlog libcrypto

$(OUT)/mosquitto_spanlog.so: $(wildcard src/*)
	$(CC) -std=c11 -D_XOPEN_SOURCE=700 -Wall -Wextra -Wshadow -shared -fPIC -fvisibility=hidden \
	    -pthread $(CPPFLAGS) $(CFLAGS) $(filter %.c,$^) -o $@ $(LDFLAGS) \
	    $$(pkg-config --cflags --libs $(PACKAGES)) \
	    -Wl,-rpath,$$(pkg-config --variable=libdir spanlog)

install: $(OUT)/mosquitto_spanlog.so
	install -D -m 644 $< $(DESTDIR)$(PREFIX)/lib/mosquitto_spanlog.so
