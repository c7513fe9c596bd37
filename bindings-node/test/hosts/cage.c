/* Refuses external buffers, as Electron's napi_create_external_buffer() does. */
#include <stdio.h>

enum { NAPI_NO_EXTERNAL_BUFFERS_ALLOWED = 22 };

int cage_create_external_buffer(void) {
    puts("refused an external buffer");
    fflush(stdout);
    return NAPI_NO_EXTERNAL_BUFFERS_ALLOWED;
}
