/*  standin - the part of standin.py that PyTorch accepts only from C++: the memory, the streams and
    the events of the device "cuda". It passes them on to the test double in ../cuda.
*/
#include <ATen/EmptyTensor.h>
#include <ATen/detail/CUDAHooksInterface.h>
#include <c10/core/CPUAllocator.h>
#include <c10/core/impl/DeviceGuardImplInterface.h>
#include <torch/library.h>

using namespace at;

extern "C" int cudaMalloc (char **, size_t),
    cudaStreamCreateWithPriority (StreamId *, unsigned, int), cudaStreamSynchronize (StreamId),
    cudaEventCreateWithFlags (void **, unsigned), cudaEventRecord (void *, StreamId),
    cudaStreamWaitEvent (StreamId, void *, unsigned), cudaEventQuery (void *),
    double_copy (void *, void *, size_t, StreamId);
static const Device gpu (kCUDA, 0);
static thread_local StreamId current;

static Stream make (StreamId id)
{
    return Stream (Stream::UNSAFE, gpu, id);
}

static struct : Allocator {
    std::atomic<size_t> used{0};

    DataPtr allocate (size_t size) override
    {
        static char *all = [] {
            char *made;
            TORCH_CHECK (!cudaMalloc (&made, 8UL << 30));
            return made;
        }();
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

    Device exchangeDevice (Device to) const override { return setDevice (to), gpu; }

    Device getDevice () const override { return gpu; }

    void setDevice (Device to) const override
    {
        TORCH_CHECK (to.index () <= 0, "invalid device ordinal");
    }

    void uncheckedSetDevice (Device) const noexcept override {}

    DeviceIndex deviceCount () const noexcept override { return 1; }

    Stream getStream (Device) const override { return make (current); }

    Stream getDefaultStream (Device) const override { return make (0); }

    Stream getNewStream (Device, int) const override
    {
        StreamId id;
        cudaStreamCreateWithPriority (&id, 1, 0);
        return make (id);
    }

    Stream getStreamFromGlobalPool (Device, bool) const override
    {
        static Stream one = getNewStream (gpu, 0);
        return one;
    }

    Stream exchangeStream (Stream to) const override
    {
        return make (std::exchange (current, to.id ()));
    }

    void record (void **event, const Stream &on, DeviceIndex, c10::EventFlag) const override
    {
        if (!*event)
            cudaEventCreateWithFlags (event, 2);
        cudaEventRecord (*event, on.id ());
    }

    void block (void *event, const Stream &on) const override
    {
        if (event)
            cudaStreamWaitEvent (on.id (), event, 0);
    }

    bool queryEvent (void *event) const override { return !event || !cudaEventQuery (event); }

    void synchronizeEvent (void *event) const override
    {
        while (!queryEvent (event))
            sched_yield ();
    }

    void synchronizeStream (const Stream &on) const override { cudaStreamSynchronize (on.id ()); }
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

    DeviceIndex deviceCount () const override { return 1; }

    Allocator *getPinnedMemoryAllocator () const override { return c10::GetCPUAllocator (); }
};

REGISTER_CUDA_HOOKS (CUDAHooks);
} // namespace at
template <class T> using Maybe = std::optional<T>;

TORCH_LIBRARY_IMPL (aten, CUDA, m)
{
    c10::SetAllocator (kCUDA, &memory);
    m.impl ("empty.memory_format",
            [] (IntArrayRef size, Maybe<ScalarType> type, Maybe<Layout>, Maybe<Device>, Maybe<bool>,
                Maybe<MemoryFormat> format) -> Tensor {
                return at::detail::empty_generic (size, &memory, DispatchKeySet (DispatchKey::CUDA),
                                                  c10::dtype_or_default (type), format);
            });
    m.impl ("empty_strided",
            [] (IntArrayRef size, IntArrayRef stride, Maybe<ScalarType> type, Maybe<Layout>,
                Maybe<Device>, Maybe<bool>) -> Tensor {
                return at::detail::empty_strided_generic (size, stride, &memory,
                                                          DispatchKeySet (DispatchKey::CUDA),
                                                          c10::dtype_or_default (type));
            });
}

extern "C" StreamId standin_stream ()
{
    return current;
}

extern "C" void standin_resize (StorageImpl *storage, size_t size)
{
    DataPtr old = storage->set_data_ptr (memory.allocate (size));
    if (size && old)
        double_copy (storage->mutable_data (), old.get (), std::min (size, storage->nbytes ()),
                     current);
    storage->set_nbytes (size);
}
