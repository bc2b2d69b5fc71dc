// A stand-in for libnvidia-ml.so, the library of NVIDIA's driver: two cards that do not exist.
// It has what NVIDIA's toolkit and device plugin need; gpu.py adds all other functions, which answer "not supported".
// VERSION is defined by the build. Faults are files in /run/nvidia-stand-in: `error` has the result of nvmlInit, and
// `xid` an error of the first card.
// /etc/nvidia-stand-in may set name and MiB, as in `NVIDIA L4, 23034`: one line for both GPUs, or a line for each.
#define NVML_NO_UNVERSIONED_FUNC_DEFS
#include <nvml.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { CARDS = 2 };
static char cards[CARDS];
static unsigned number_of(nvmlDevice_t card) { return (char *)card - cards; }

// The device plugin has the host's files below /driver-root.
static int fault(const char *name) {
  const char *roots[] = {"/driver-root", ""};
  int value = 0;
  for (int n = 0; n < 2 && !value; n++) {
    char path[96];
    snprintf(path, sizeof path, "%s/run/nvidia-stand-in/%s", roots[n], name);
    FILE *file = fopen(path, "r");
    if (!file) continue;
    if (fscanf(file, "%d", &value) != 1) value = 0;
    fclose(file);
  }
  return value;
}

// `mib` is 0 where the file has no number, as for `[N/A]`.
struct type { char name[NVML_DEVICE_NAME_V2_BUFFER_SIZE]; unsigned long long mib; };
static struct type type_of(nvmlDevice_t card) {
  struct type type = {"Stand-in GPU", 24576};
  FILE *file = fopen("/driver-root/etc/nvidia-stand-in", "r");
  if (!file) file = fopen("/etc/nvidia-stand-in", "r");
  if (!file) return type;
  char line[128];
  for (unsigned n = 0; n <= number_of(card) && fgets(line, sizeof line, file); n++)
    if (sscanf(line, "%95[^,\n], %llu", type.name, &type.mib) == 1) type.mib = 0;
  fclose(file);
  return type;
}

#define GIVES(function, type, value) \
  nvmlReturn_t function(nvmlDevice_t card, type *result) { *result = (value); return NVML_SUCCESS; }
#define WRITES(...) { snprintf(text, size, __VA_ARGS__); return NVML_SUCCESS; }

nvmlReturn_t nvmlInit_v2(void) { return fault("error"); }
nvmlReturn_t nvmlInitWithFlags(unsigned flags) { return fault("error"); }
nvmlReturn_t nvmlShutdown(void) { return NVML_SUCCESS; }
const char *nvmlErrorString(nvmlReturn_t code) {
  if (code == NVML_ERROR_LIB_RM_VERSION_MISMATCH) return "Driver/library version mismatch";
  return code == NVML_ERROR_DRIVER_NOT_LOADED ? "Driver Not Loaded" : "Not Supported";
}
nvmlReturn_t nvmlSystemGetDriverVersion(char *text, unsigned size) WRITES(VERSION)
nvmlReturn_t nvmlSystemGetCudaDriverVersion(int *version) { *version = 13000; return NVML_SUCCESS; }

nvmlReturn_t nvmlDeviceGetCount_v2(unsigned *count) { *count = CARDS; return NVML_SUCCESS; }
nvmlReturn_t nvmlDeviceGetHandleByIndex_v2(unsigned number, nvmlDevice_t *card) {
  if (number >= CARDS) return NVML_ERROR_INVALID_ARGUMENT;
  *card = (nvmlDevice_t)(cards + number);
  return NVML_SUCCESS;
}
nvmlReturn_t nvmlDeviceGetUUID(nvmlDevice_t card, char *text, unsigned size)
    WRITES("GPU-5a17d100-0000-4000-8000-00000000000%u", number_of(card))
nvmlReturn_t nvmlDeviceGetHandleByUUID(const char *uuid, nvmlDevice_t *card) {
  return nvmlDeviceGetHandleByIndex_v2(uuid[strlen(uuid) - 1] - '0', card);
}
nvmlReturn_t nvmlDeviceGetName(nvmlDevice_t card, char *text, unsigned size) WRITES("%s", type_of(card).name)
GIVES(nvmlDeviceGetIndex, unsigned, number_of(card))
GIVES(nvmlDeviceGetMinorNumber, unsigned, number_of(card))
GIVES(nvmlDeviceIsMigDeviceHandle, unsigned, 0)
GIVES(nvmlDeviceGetSupportedEventTypes, unsigned long long, nvmlEventTypeXidCriticalError)
nvmlReturn_t nvmlDeviceGetMemoryInfo(nvmlDevice_t card, nvmlMemory_t *memory) {
  unsigned long long bytes = type_of(card).mib << 20;
  *memory = (nvmlMemory_t){.total = bytes, .free = bytes};
  return bytes ? NVML_SUCCESS : NVML_ERROR_NOT_SUPPORTED;
}
nvmlReturn_t nvmlDeviceGetCudaComputeCapability(nvmlDevice_t card, int *major, int *minor) {
  *major = 8, *minor = 6;
  return NVML_SUCCESS;
}
nvmlReturn_t nvmlDeviceGetPciInfo_v3(nvmlDevice_t card, nvmlPciInfo_t *pci) {
  *pci = (nvmlPciInfo_t){.bus = 0xa0 + number_of(card)};
  snprintf(pci->busId, sizeof pci->busId, "00000000:%02X:00.0", pci->bus);
  return NVML_SUCCESS;
}
nvmlReturn_t nvmlDeviceGetTopologyCommonAncestor(nvmlDevice_t one, nvmlDevice_t other, nvmlGpuTopologyLevel_t *level) {
  *level = NVML_TOPOLOGY_SYSTEM;
  return NVML_SUCCESS;
}

nvmlReturn_t nvmlEventSetCreate(nvmlEventSet_t *set) { *set = (nvmlEventSet_t)cards; return NVML_SUCCESS; }
nvmlReturn_t nvmlEventSetFree(nvmlEventSet_t set) { return NVML_SUCCESS; }
nvmlReturn_t nvmlDeviceRegisterEvents(nvmlDevice_t card, unsigned long long types, nvmlEventSet_t set) { return NVML_SUCCESS; }
nvmlReturn_t nvmlEventSetWait_v2(nvmlEventSet_t set, nvmlEventData_t *event, unsigned milliseconds) {
  static int reported;
  sleep(1);
  int xid = fault("xid"), is_new = xid && xid != reported;
  reported = xid;
  if (!is_new) return NVML_ERROR_TIMEOUT;
  *event = (nvmlEventData_t){(nvmlDevice_t)cards, nvmlEventTypeXidCriticalError, xid, UINT32_MAX, UINT32_MAX};
  return NVML_SUCCESS;
}
