/*  standin - the part of standin.py that PyTorch accepts only from C++: the memory, the streams and
    the events of the device "cuda". It passes them on to the test double in ../cuda.
*/
#include <ATen/EmptyTensor.h>
#include <ATen/detail/CUDAHooksInterface.h>
#include <c10/core/CPUAllocator.h>
#include <c10/core/DeviceGuard.h>
#include <c10/core/impl/DeviceGuardImplInterface.h>
#include <torch/library.h>

using namespace at;

extern "C" int cudaMalloc (char **, size_t),
    cudaStreamCreateWithPriority (StreamId *, unsigned, int), cudaStreamSynchronize (StreamId),
    cudaEventCreateWithFlags (void **, unsigned), cudaEventRecord (void *, StreamId),
    cudaStreamWaitEvent (StreamId, void *, unsigned), cudaEventQuery (void *),
    cudaGetDevice (int *), cudaGetDeviceCount (int *),
    double_copy (void *, void *, size_t, StreamId);
extern "C" void double_select (int);
enum { GPUS_MAX = 16 };
static thread_local StreamId current[GPUS_MAX];

static int count_gpus ()
{
    static const int count = [] (int found) { return cudaGetDeviceCount (&found), found; }(0);
    return count;
}

/*  Returns the GPU of this thread, unless the device names one. */
static Device resolve (Device device = Device (kCUDA))
{
    int gpu = device.index ();
    if (gpu < 0)
        cudaGetDevice (&gpu);
    return Device (kCUDA, gpu);
}

static Stream make (Device device, StreamId id)
{
    return Stream (Stream::UNSAFE, resolve (device), id);
}

static struct : Allocator {
    std::atomic<size_t> used{0};

    DataPtr allocate (size_t size) override
    {
        static char *areas[GPUS_MAX];
        static std::once_flag once[GPUS_MAX];
        const Device gpu = resolve ();
        char *&all = areas[gpu.index ()];
        std::call_once (once[gpu.index ()], [&] { TORCH_CHECK (!cudaMalloc (&all, 8UL << 30)); });
        const size_t at = used.fetch_add ((size + 511) / 512 * 512);
        TORCH_CHECK (at + size <= 8UL << 30, "the stand-in has used up its memory");
        return DataPtr (size ? all + at : nullptr, gpu);
    }

    void copy_data (void *, const void *, size_t) const override
    {
        TORCH_CHECK (false, "not in the stand-in");
    }
} memory;

struct Guard : c10::impl::DeviceGuardImplInterface {
    DeviceType type () const override { return kCUDA; }

    Device exchangeDevice (Device to) const override
    {
        const Device before = resolve ();
        setDevice (to);
        return before;
    }

    Device getDevice () const override { return resolve (); }

    void setDevice (Device to) const override
    {
        TORCH_CHECK (to.index () < count_gpus (), "invalid device ordinal");
        uncheckedSetDevice (to);
    }

    void uncheckedSetDevice (Device to) const noexcept override
    {
        double_select (resolve (to).index ());
    }

    DeviceIndex deviceCount () const noexcept override { return count_gpus (); }

    Stream getStream (Device on) const override { return make (on, current[resolve (on).index ()]); }

    Stream getDefaultStream (Device on) const override { return make (on, 0); }

    Stream getNewStream (Device on, int) const override
    {
        const c10::DeviceGuard guard (resolve (on));
        StreamId id;
        cudaStreamCreateWithPriority (&id, 1, 0);
        return make (on, id);
    }

    Stream getStreamFromGlobalPool (Device on, bool) const override
    {
        static std::optional<Stream> pool[GPUS_MAX];
        static std::once_flag once[GPUS_MAX];
        const int gpu = resolve (on).index ();
        std::call_once (once[gpu], [&] { pool[gpu] = getNewStream (on, 0); });
        return *pool[gpu];
    }

    Stream exchangeStream (Stream to) const override
    {
        return make (to.device (), std::exchange (current[to.device_index ()], to.id ()));
    }

    void record (void **event, const Stream &on, DeviceIndex, c10::EventFlag) const override
    {
        const c10::DeviceGuard guard (on.device ());
        if (!*event)
            cudaEventCreateWithFlags (event, 2);
        cudaEventRecord (*event, on.id ());
    }

    void block (void *event, const Stream &on) const override
    {
        const c10::DeviceGuard guard (on.device ());
        if (event)
            cudaStreamWaitEvent (on.id (), event, 0);
    }

    /*  As PyTorch's CUDAEvent, this and the next one select no GPU. */
    bool queryEvent (void *event) const override { return !event || !cudaEventQuery (event); }

    void synchronizeEvent (void *event) const override
    {
        while (!queryEvent (event))
            sched_yield ();
    }

    void synchronizeStream (const Stream &on) const override
    {
        const c10::DeviceGuard guard (on.device ());
        cudaStreamSynchronize (on.id ());
    }
};

C10_REGISTER_GUARD_IMPL (CUDA, Guard);

namespace at
{
struct CUDAHooks : CUDAHooksInterface {
    CUDAHooks (CUDAHooksArgs) {}

    void init () const override {}

    bool isBuilt () const override { return true; }

    bool isAvailable () const override { return true; }

    bool hasCUDA () const override { return true; }

    bool hasPrimaryContext (DeviceIndex) const override { return true; }

    DeviceIndex deviceCount () const override { return count_gpus (); }

    Allocator *getPinnedMemoryAllocator () const override { return c10::GetCPUAllocator (); }
};

REGISTER_CUDA_HOOKS (CUDAHooks);
} // namespace at
template <class T> using Maybe = std::optional<T>;

TORCH_LIBRARY_IMPL (aten, CUDA, m)
{
    c10::SetAllocator (kCUDA, &memory);
    m.impl ("empty.memory_format",
            [] (IntArrayRef size, Maybe<ScalarType> type, Maybe<Layout>, Maybe<Device> on,
                Maybe<bool>, Maybe<MemoryFormat> format) -> Tensor {
                const c10::OptionalDeviceGuard guard (on);
                return at::detail::empty_generic (size, &memory, DispatchKeySet (DispatchKey::CUDA),
                                                  c10::dtype_or_default (type), format);
            });
    m.impl ("empty_strided",
            [] (IntArrayRef size, IntArrayRef stride, Maybe<ScalarType> type, Maybe<Layout>,
                Maybe<Device> on, Maybe<bool>) -> Tensor {
                const c10::OptionalDeviceGuard guard (on);
                return at::detail::empty_strided_generic (size, stride, &memory,
                                                          DispatchKeySet (DispatchKey::CUDA),
                                                          c10::dtype_or_default (type));
            });
}

extern "C" StreamId standin_stream (int gpu)
{
    return current[gpu];
}

extern "C" void standin_set_stream (int gpu, StreamId id)
{
    current[gpu] = id;
}

extern "C" void standin_resize (StorageImpl *storage, size_t size)
{
    const c10::DeviceGuard guard (storage->device ());
    DataPtr old = storage->set_data_ptr (memory.allocate (size));
    if (size && old)
        double_copy (storage->mutable_data (), old.get (), std::min (size, storage->nbytes ()),
                     current[storage->device ().index ()]);
    storage->set_nbytes (size);
}
